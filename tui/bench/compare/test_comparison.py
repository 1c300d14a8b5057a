"""The logic of compare.py. `.ci/full comparison` runs it with the load generator and the other systems."""

import random
import subprocess
import sys
from functools import partial
from pathlib import Path
from xml.etree import ElementTree

import pytest
from comparison import clusters, loads, page, scripts, tools
from local_cluster import BIN
from raftdeck import groups


def results_of(cases, **rounds):
    results = page.Results()
    for case in cases:
        for system, values in rounds.items():
            for value in values:
                results.add(case, system, dict.fromkeys([*loads.COLUMNS, loads.LONGEST], value))
    return results


def test_a_ratio_is_the_median_of_the_ratios_of_the_rounds():
    text = loads.throughput_report(results_of(["puts"], Raftdeck=[1000, 2000, 9000], etcd=[250, 2000, 3000])).text
    assert "| puts | Raftdeck | 2,000 |" in text
    assert "| puts | etcd | 2,000 |" in text
    assert "| puts | etcd | 3.00 | 1.00 | 4.00 |" in text


def test_the_earlier_programs_can_be_left_out():
    results = results_of(["puts"], Raftdeck=[2], before=[1])
    assert "| puts | before | 2.00 |" in loads.throughput_report(results).text
    assert "before" not in loads.throughput_report(results.without("before")).text


def test_a_part_replaces_only_its_own_figures(tmp_path):
    (tmp_path / "pictures").mkdir()
    file = tmp_path / "page.md"
    rest = "<!-- end: latency -->\n<!-- compare: keys -->kept<!-- end: keys -->\n"
    file.write_text("head\n<!-- compare: latency -->stale" + rest)
    report = loads.latency_report(results_of([load.title for load in loads.RATES.values()], Raftdeck=[1], NATS=[30]))
    for _ in range(2):
        page.write("latency", report, "caption", file)
    text = file.read_text()
    assert text.startswith("head\n") and text.endswith(rest)
    assert "stale" not in text and text.count(report.text) == 1
    assert len(ElementTree.parse(tmp_path / "pictures/performance-latency.svg").findall("{*}polyline")) == 2
    with pytest.raises(tools.Failure, match="compare: soak"):
        page.write("soak", report, "caption", file)
    assert file.read_text() == text


def test_numbers_are_read_as_they_were_printed():
    draw = random.Random(7)
    lines = {f"view, {at}": {"ms": draw.randrange(10 ** draw.randint(1, 9)) / 100} for at in range(200)}
    output = "".join(f"noise\n{name}: {figures['ms']:,} ms\n" for name, figures in lines.items())
    assert scripts.read(output, "(.+): # ms", ["ms"]) == lines
    with pytest.raises(tools.Failure):
        scripts.read(output, "(.+): # MB", ["MB"])


def test_each_group_of_queues_gets_one_queue():
    assert [groups.of_queues([name], 16) for name in loads.queue_names("q", 16)] == [{group} for group in range(2, 17)]


def test_an_interrupt_leaves_no_node_and_no_data(tmp_path):
    with pytest.raises(KeyboardInterrupt), clusters.started(tmp_path, partial(clusters.raftdeck, BIN, 1)) as cluster:
        raise KeyboardInterrupt
    assert not any(Path(f"/proc/{pid}").exists() for pid in cluster.pids())
    assert not any(tmp_path.iterdir())


@pytest.mark.parametrize("words", ["nothing", "--rounds 0", "--seconds nan", "keys --once reads"])
def test_bad_options_are_refused(words):
    done = subprocess.run([sys.executable, tools.CRATE / "compare.py", *words.split()], capture_output=True, text=True)
    assert done.returncode == 2
    assert "error: expected " in done.stderr
