"""The part `quiet`: the CPU time that three nodes use while they are idle, and under a light load."""

import time
from functools import partial

from . import clusters, machine, page
from .clusters import Cluster
from .page import Figures, Report, Results
from .plan import ETCD, RAFTDECK, Plan

JOBS_PER_SECOND = 20
IDLE = "idle"
LIGHT_LOAD = f"{JOBS_PER_SECOND} jobs a second"
CPU = "% of a core"

# A cluster that has just started is still writing its first entries, and the delayed jobs of a load are not due yet.
SETTLE_S = 5


def cpu_share(plan: Plan, cluster: Cluster) -> Figures:
    time.sleep(min(SETTLE_S, plan.seconds))
    before = sum(map(machine.cpu_seconds, cluster.pids()))
    started = time.monotonic()
    time.sleep(plan.seconds)
    cluster.check_running()
    used = sum(map(machine.cpu_seconds, cluster.pids())) - before
    return {CPU: 100 * used / (time.monotonic() - started)}


def measure(plan: Plan, results: Results) -> None:
    for system in plan.systems(ETCD):
        if system == ETCD:
            with plan.cluster(system) as cluster:
                results.add(IDLE, system, cpu_share(plan, cluster))
            continue
        programs = plan.builds[system]
        with clusters.started(plan.data, partial(clusters.raftdeck, programs, 1, runs_jobs=True)) as cluster:
            results.add(IDLE, system, cpu_share(plan, cluster))
            options = ["--cluster", clusters.CLUSTER_FILE, "--rate", str(JOBS_PER_SECOND)]
            cluster.spawn("load", programs / "raftdeck", "load", *options)
            results.add(LIGHT_LOAD, system, cpu_share(plan, cluster))


def report(results: Results) -> Report:
    rows = []
    for case, rounds in results.cases.items():
        for system in rounds:
            ratios = [] if system == RAFTDECK else page.ratios(rounds[RAFTDECK], rounds[system], CPU)
            cells = {CPU: page.with_range(results.rounds(case, system, CPU))}
            rows.append(([case, system], cells | page.ratio_cell(f"{RAFTDECK} ÷ this", ratios)))
    return Report(page.table(["", "system"], rows))
