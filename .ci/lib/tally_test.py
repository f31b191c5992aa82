"""Tests that a run with unexpectedly skipped or missing tests is reported as a failure."""

import unittest

from tally import NIGHTLY, tally


def test(name, result, output=""):
    return [{"Package": "p", "Test": name, "Action": action, "Output": output} for action in ("output", result)]


def failures(events, status=0):
    results, problems = tally(events, status)
    return results["fail"] + len(problems)


PASSED = test("TestA", "pass")


class Tally(unittest.TestCase):
    def test_a_failed_test_counts_once(self):
        self.assertEqual(failures(PASSED + test("TestB", "fail"), status=1), 1)

    def test_a_skip_fails(self):
        self.assertEqual(failures(PASSED + test("TestB", "skip", "no server")), 1)

    def test_only_nightly_tests_may_skip(self):
        events = PASSED + test("TestB", "skip", NIGHTLY)
        self.assertEqual(failures(events), 0)
        self.assertEqual(failures(events + test("TestC", "skip")), 1)

    def test_a_subtest_may_skip(self):
        self.assertEqual(failures(test("TestA/known", "skip") + test("TestA/other", "pass") + PASSED), 0)

    def test_a_suite_fails_if_all_its_subtests_skip(self):
        self.assertEqual(failures(test("TestA/one", "skip") + test("TestA/two", "skip") + PASSED), 1)
        self.assertEqual(failures(test("TestA/one", "skip", NIGHTLY) + PASSED), 0)

    def test_a_run_without_tests_fails(self):
        self.assertEqual(failures([{"Package": "p", "Action": "skip"}]), 1)

    def test_a_package_that_runs_none_of_its_tests_fails(self):
        self.assertEqual(failures(PASSED + [{"Package": "p", "Action": "pass"}]), 0)
        self.assertEqual(failures(PASSED + [{"Package": "q", "Action": "pass"}]), 1)

    def test_a_package_may_have_nothing_to_run(self):
        warning = {"Package": "q", "Action": "output", "Output": "testing: warning: no tests to run\n"}
        self.assertEqual(failures(PASSED + [warning, {"Package": "q", "Action": "pass"}]), 0)

    def test_a_package_that_does_not_compile_fails(self):
        self.assertEqual(failures(PASSED, status=1), 1)


unittest.main()
