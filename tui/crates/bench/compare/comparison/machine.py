"""Reads from Linux what processes and disks have done."""

import os
import platform
import re
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from . import tools

MIB = 1 << 20
SECTOR_BYTES = 512


@dataclass(frozen=True)
class Counters:
    """CPU times are in seconds. That of the others includes what the hypervisor took."""

    nodes_cpu: float
    generator_cpu: float
    others_cpu: float
    written_bytes: int


def counters(nodes: Sequence[int], generator: int) -> Counters:
    user, nice, system, _, _, irq, softirq, steal = map(int, Path("/proc/stat").read_text().split()[1:9])
    busy = (user + nice + system + irq + softirq + steal) / os.sysconf("SC_CLK_TCK")
    nodes_cpu = sum(map(cpu_seconds, nodes))
    generator_cpu = cpu_seconds(generator)
    # Loop devices and logical volumes have no `device`. They would count a write twice.
    disks = [device.parent for device in Path("/sys/block").glob("*/device")]
    sectors = sum(int((disk / "stat").read_text().split()[6]) for disk in disks)
    return Counters(nodes_cpu, generator_cpu, busy - nodes_cpu - generator_cpu, sectors * SECTOR_BYTES)


def cpu_seconds(pid: int) -> float:
    """Reads the CPU clock of a process. `/proc` counts in steps of 10 ms, which is too coarse for an idle node."""
    # This is how `clock_getcpuclockid` names that clock on Linux. Python does not offer the function.
    return time.clock_gettime((~pid << 3) | 2)


def memory_mib(pid: int) -> float:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGESIZE") / MIB


def disk_mib(folder: Path) -> float:
    sectors = 0
    for parent, _, files in os.walk(folder):
        for name in files:
            with suppress(FileNotFoundError):
                sectors += Path(parent, name).stat().st_blocks
    return sectors * SECTOR_BYTES / MIB


def describe(data: Path) -> str:
    model = re.search(r"model name\s*: (.+)", Path("/proc/cpuinfo").read_text())
    memory_gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGESIZE") / (1 << 30)
    file_system = tools.run("df", "--output=fstype", data).split()[-1]
    processor = model[1] if model else platform.machine()
    return f"{len(os.sched_getaffinity(0))} cores of {processor}, {memory_gib:.0f} GiB, {file_system}"
