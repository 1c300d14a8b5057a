"""The logic of compare.py. `.ci/run comparison` runs it with the load generator and the other systems."""

import json
import os
import random
import re
import shutil
import ssl
import subprocess
import sys
import time
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from xml.etree import ElementTree

import compare
import pytest
from comparison import clusters, loads, machine, page, payloads, quiet, scripts, tools
from comparison.plan import CONTENTS, PAYLOAD_BYTES_MAX, Plan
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
    assert "| puts | Raftdeck | 2,000 (1,000 to 9,000) |" in text
    assert "| puts | etcd | 2,000 (250 to 3,000) |" in text
    assert text.endswith("| 3.00 (1.00 to 4.00) |")


def test_a_ratio_near_one_is_called_a_tie():
    assert page.ratio_cell("÷", [0.7, 1.02, 1.3]) == {"÷": "1.02 (0.70 to 1.30), a tie"}
    assert page.ratio_cell("÷", [0.7, 0.85, 1.0]) == {"÷": "0.85 (0.70 to 1.00)"}


def test_the_earlier_programs_can_be_left_out():
    results = results_of(["puts"], Raftdeck=[2], before=[1])
    assert loads.throughput_report(results).text.endswith("| puts | before |" + " 1.00 |" * 5 + " 2.00 |")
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


@pytest.mark.parametrize(
    ("words", "limit"),
    [
        ("jobs --payload 0", "16 to 1048576"),
        ("jobs --payload -1", "16 to 1048576"),
        ("jobs --payload 2k", "16 to 1048576"),
        ("--once reads --payload 1048577", "16 to 1048576"),
        ("jobs --content json --payload 127", "128 to 1048576"),
        ("payloads --payload 127", "128 to 1048576"),
        ("--content xml", "random or json"),
        ("--payload 200 celery", "submits, jobs"),
    ],
)
def test_a_bad_payload_gets_one_line(words: str, limit: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        compare.parse(words.split())
    [line] = capsys.readouterr().err.splitlines()
    assert limit in line and line.endswith(f"got {words.split()[-1]}")


@pytest.mark.parametrize("words", ["--payload 2048", "--content json"])
def test_a_chosen_payload_is_only_printed(words: str) -> None:
    options = compare.parse(words.split())
    assert options.print
    assert "payloads" in options.parts and "library" not in options.parts


def plan_in(folder: Path) -> Plan:
    return Plan({"Raftdeck": BIN}, [], clusters.Brokers(folder), folder, seconds=1, soak_minutes=1, is_quick=False)


def test_the_options_narrow_the_payloads(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    sent = []
    monkeypatch.setattr(loads, "side_by_side", lambda plan, *_: sent.append((plan.payload_bytes, plan.content)))
    plan = plan_in(tmp_path)
    payloads.measure(plan, page.Results())
    assert sent == list(payloads.PAYLOADS)
    sent.clear()
    plan.payload_bytes = 999
    plan.content = "json"
    payloads.measure(plan, page.Results())
    assert sent == [(999, "json")]


def test_payloads_are_compared_with_the_peer_of_the_higher_median() -> None:
    cases = [f"{load.title}: {payloads.describe(2048, 'json')}" for load in payloads.LOADS]
    results = results_of(cases, Raftdeck=[8, 8, 8], before=[5, 5, 5], RabbitMQ=[9, 2, 2], NATS=[4, 4, 5])
    rates = "8.00 | 5.00 | 2.00 (2.00 to 9.00) | 4.00 (4.00 to 5.00)"
    row = f"| 2 KiB, JSON | {rates} | 2.00 (1.60 to 2.00) | 1.60 | 8.00 | 4.00 | 1.60 |"
    assert payloads.report(results).text.count(row) == 2
    assert "before" not in payloads.report(results.without("before")).text
    assert "÷" not in payloads.report(results_of(cases, Raftdeck=[8])).text


def test_a_plain_call_rewrites_every_table_of_the_page() -> None:
    text = page.PAGE.read_text()
    names = compare.parse([]).parts
    assert set(names) == set(re.findall(r"<!-- compare: (\w+) -->", text)) - {"soak"}
    for name in names:
        page.split(text, name)


def test_every_table_of_the_page_is_from_one_build() -> None:
    assert len(set(re.findall(r"raftdeck-node at .+? build", page.PAGE.read_text()))) == 1


def test_a_short_window_never_reaches_the_page() -> None:
    assert compare.parse(["--seconds", "19"]).print
    assert not compare.parse(["--seconds", "20"]).print


def test_a_caption_names_only_another_build_or_machine(tmp_path: Path) -> None:
    file = tmp_path / "page.md"
    file.write_text("The machine has 12 cores.\n## Jobs\nOne run: old; 2 cores.")
    assert page.caption("One run", ["new"], "12 cores", file) == "One run: new."
    assert page.caption("One run", ["new"], "2 cores", file) == "One run: new; 2 cores."
    file.write_text("The machine has 12 cores. The node is new.\n## Jobs")
    assert page.caption("One run", ["new"], "12 cores", file) == "One run."


def test_given_programs_reach_the_page_only_with_the_name_of_their_build(tmp_path: Path) -> None:
    variables = os.environ | {"RAFTDECK_BIN": str(tmp_path / "release")}
    done = subprocess.run([sys.executable, tools.CRATE / "compare.py"], env=variables, capture_output=True, text=True)
    assert done.returncode == 1
    assert "--profile" in done.stderr


def test_the_cpu_clock_of_a_process_is_exact() -> None:
    before = time.process_time()
    assert before <= machine.cpu_seconds(os.getpid()) <= time.process_time()


def test_the_quiet_part_measures_an_idle_and_a_loaded_cluster(tmp_path: Path) -> None:
    results = page.Results()
    quiet.measure(Plan({"Raftdeck": BIN}, [], clusters.Brokers(tmp_path), tmp_path, 1, 0, True), results)
    assert all(results.median(case, "Raftdeck", quiet.CPU) > 0 for case in (quiet.IDLE, quiet.LIGHT_LOAD))

    results = page.Results({quiet.IDLE: {"Raftdeck": [{quiet.CPU: 1}], "etcd": [{quiet.CPU: 4}]}})
    assert quiet.report(results).text.endswith("| idle | etcd | 4.00 | 0.25 |")


def test_the_cluster_for_the_library_speaks_tls(tmp_path: Path) -> None:
    with clusters.started(tmp_path, partial(clusters.raftdeck, BIN, 1, has_tls=True)) as cluster:
        assert ssl.get_server_certificate((clusters.HOST, cluster.ports["raftdeck"][cluster.leader]))


def test_the_library_gets_a_row_only_without_errors(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    report: dict[str, object] = {"rate": 900, "p99_us": 2500, "errors": 0}
    monkeypatch.setattr(clusters, "started", lambda *_: nullcontext(clusters.Cluster(tmp_path)))
    monkeypatch.setattr(tools, "run", lambda *_: json.dumps(report))
    results = page.Results()
    scripts.library(plan_in(tmp_path), results)
    assert page.medians(results).endswith("| 900 | 2.50 | 900 | 2.50 |")
    report |= {"errors": 3, "last_error": "no leader"}
    with pytest.raises(tools.Failure, match="got 3: no leader"):
        scripts.library(plan_in(tmp_path), results)


SAMPLER = """
mod payloads;

fn main() {
    let words: Vec<String> = std::env::args().collect();
    let mut payloads = payloads::Payloads::new(words[1].parse().unwrap(), words[2].parse().unwrap(), 7);
    for _ in 0..words[3].parse().unwrap() {
        let payload = payloads.make(12345);
        assert_eq!(payloads.time_of(&payload), Some(12345));
        assert_eq!(payloads.time_of(&payload[..payload.len() - 1]), None);
        std::io::Write::write_all(&mut std::io::stdout(), &payload).unwrap();
    }
}
"""


@pytest.fixture(scope="module")
def sampler(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Builds a program that prints payloads. The whole load generator would take minutes to build."""
    folder = tmp_path_factory.mktemp("sampler")
    shutil.copy(tools.CRATE / "src/payloads.rs", folder)
    (folder / "sampler.rs").write_text(SAMPLER)
    tools.run("rustc", "--edition=2024", "--out-dir", folder, folder / "sampler.rs")
    return folder / "sampler"


def sample(sampler: Path, content: str, size: int, count: int) -> list[bytes]:
    output = subprocess.check_output([sampler, content, str(size), str(count)])
    assert len(output) == size * count
    return [output[start : start + size] for start in range(0, len(output), size)]


@pytest.mark.parametrize("content", CONTENTS)
def test_payloads_have_their_size_and_differ_at_the_same_time(sampler: Path, content: str) -> None:
    for size, count in {CONTENTS[content].bytes_min: 1000, 1001: 1000, PAYLOAD_BYTES_MAX: 10}.items():
        samples = sample(sampler, content, size, count)
        assert len(set(samples)) == count
        if content == "json":
            assert all(json.loads(payload)["id"] for payload in samples)


@pytest.mark.skipif(not shutil.which("lz4"), reason="lz4 is not installed")
@pytest.mark.parametrize(("content", "lowest", "highest"), [("random", 0.9, 1), ("json", 1.7, 3.5)])
def test_payloads_compress_like_real_ones(sampler: Path, content: str, lowest: float, highest: float) -> None:
    for size in (2 << 10, 16 << 10, 256 << 10):
        [payload] = sample(sampler, content, size, 1)
        assert lowest < size / len(subprocess.check_output(["lz4", "-c"], input=payload)) < highest
