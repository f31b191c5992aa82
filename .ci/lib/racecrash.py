"""Runs a test binary, and runs it once more if Go's race detector itself crashed: racecrash.py REPORT BINARY ARG...

The timers in a synctest bubble share one race detector context, which is corrupted if two threads run them at the same
time (https://go.dev/issue/78156, Go 1.26). The second run sets GOMAXPROCS=1, so it cannot crash that way. Each crash
adds a line to the file REPORT. A run is never repeated if a test failed before the crash.
"""

import os
import re
import subprocess
import sys

CRASH = re.compile(
    rb'^ThreadSanitizer: CHECK failed: tsan_rtl\.cpp:\d+ "\(\('
    rb"(!thr->slot_locked|exiting \|\| thr->fast_state\.epoch\(\) == kEpochLast)\)\)"
    rb"|^SIGSEGV: segmentation violation\nPC=.*\n\n"
    rb"goroutine 0 .*\[idle.*\n\n"
    rb"goroutine .*\[running, synctest bubble .*\n"
    rb"runtime\.systemstack_switch\(\)\n.*\n"
    rb"runtime\.\(\*timer\)\.(modify|maybeRunChan)\(",
    re.MULTILINE,
)
FAILURE = re.compile(rb"--- FAIL: |WARNING: DATA RACE|^panic: ", re.MULTILINE)


def run(command, **variables):
    env = {"GORACE": "atexit_sleep_ms=0", **os.environ, **variables}  # Skip the default one-second sleep at exit.
    return subprocess.run(command, env=env, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False)


def main():
    report, *command = sys.argv[1:]
    done = run(command)
    if done.returncode != 0 and CRASH.search(done.stdout) and not FAILURE.search(done.stdout):
        with open(report, "a", encoding="utf-8") as file:
            file.write("the race detector crashed (go.dev/issue/78156), so this package ran again: %s\n" % os.getcwd())
        done = run(command, GOMAXPROCS="1")
    sys.stdout.buffer.write(done.stdout)
    sys.exit(done.returncode)


main()
