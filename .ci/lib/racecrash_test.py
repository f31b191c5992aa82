"""Tests that only a crash of the race detector triggers a rerun. The samples are real crashes from Go 1.26.8."""

import pathlib
import subprocess
import sys
import tempfile
import unittest

CHECK = (
    "ThreadSanitizer: CHECK failed: tsan_rtl.cpp:346 "
    '"((exiting || thr->fast_state.epoch() == kEpochLast)) != (0)" (0x0, 0x0) (tid=28450)\n'
)
SEGFAULT = """SIGSEGV: segmentation violation
PC=0x41bce9 m=0 sigcode=1 addr=0x0

goroutine 0 gp=0x7d3420 m=0 mp=0x7d4420 [idle]:

goroutine 1088 gp=0xc0000fe5a0 m=0 mp=0x7d4420 [running, synctest bubble 2]:
runtime.systemstack_switch()
\truntime/asm_amd64.s:516 +0x8 fp=0xc000051ea0 sp=0xc000051e90 pc=0x4c4ae8
runtime.(*timer).maybeRunChan(0xc00022ce10, 0xc00022cd90)
"""

# A fake test binary that prints $1 and fails on its first $2 runs, and passes after that.
BINARY = 'echo >>runs; [ "$(wc -l <runs)" -gt "$2" ] || { printf %s "$1" >&2; exit 2; }'


def outcome(output, failures):
    """Returns whether the package passed, how many times it ran, and whether a crash was reported."""
    script = pathlib.Path(__file__).resolve().with_name("racecrash.py")
    with tempfile.TemporaryDirectory() as name:
        command = [sys.executable, script, "report", "sh", "-c", BINARY, "sh", output, str(failures)]
        done = subprocess.run(command, cwd=name, capture_output=True, check=False)
        folder = pathlib.Path(name)
        return done.returncode == 0, len((folder / "runs").read_bytes()), (folder / "report").exists()


class RaceCrash(unittest.TestCase):
    def test_a_package_that_passes_runs_once(self):
        self.assertEqual(outcome("", 0), (True, 1, False))

    def test_the_crash_is_reported_and_the_package_runs_again(self):
        for output in CHECK, SEGFAULT:
            self.assertEqual(outcome("=== RUN   TestA\n" + output, 1), (True, 2, True), output)

    def test_there_is_no_third_run(self):
        self.assertEqual(outcome(CHECK, 2), (False, 2, True))

    def test_other_failures_are_not_retried(self):
        for output in (
            "--- FAIL: TestA (0.00s)\n" + CHECK,
            "WARNING: DATA RACE\n" + SEGFAULT,
            "panic: nil map\n" + CHECK,
            CHECK.replace("exiting", "other"),
            SEGFAULT.replace(", synctest bubble 2", ""),
            SEGFAULT.replace("(*timer).maybeRunChan", "mallocgc"),
        ):
            self.assertEqual(outcome(output, 1), (False, 1, False), output)


unittest.main()
