"""The loads of `check`, and what it counts as a bug."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from bench.launcher.command_line.arguments import parse
from bench.launcher.common.errors import UsageError
from bench.launcher.faults import events
from bench.launcher.study.check_study import loads, results
from bench.launcher.study.check_study.check import Check
from bench.launcher.study.check_study.loads import Subject
from bench.launcher.study.check_study.results import BUG, NOT_TRIED, PASSED
from bench.launcher.study.engine.outcome import Outcome

SOUND = {"verified": 9, "audit": {"acknowledged": 5}, "errors": 0, "unknown_ops": 0, "findings": []}
FAILED_SERVER = {"kind": "failed", "role": "server", "node": "node0", "reason": "failed"}


@pytest.mark.parametrize("members", [1, 2, 3, 4, 5, 7])
@pytest.mark.parametrize("tells_roles", [False, True])
@pytest.mark.parametrize("is_durable", [False, True])
def test_only_a_minority_is_disturbed_and_only_a_durable_store_restarted(members: int, tells_roles: bool, is_durable: bool) -> None:
    subject = Subject(members, is_durable, tells_roles)
    for load in (load for load in loads.loads(subject) if not load.obstacle):
        planned = parse(load.words).events
        events.check_nodes(planned, members, 1, links_change=True)
        events.check_window(planned, load.secs)
        assert is_durable or all(event.action != "restart" for event in planned)
        if load.name.startswith("kill-all"):
            assert {event.target for event in planned if event.at_secs == loads.QUIET_SECS} == set(map(str, range(members)))
            continue
        for at_secs in {event.at_secs for event in planned}:
            assert sum(len(event.targets) for event in planned if event.at_secs == at_secs) <= subject.minority
        if load.name in ("pause", "cut") and not tells_roles:
            assert {target for event in planned for target in event.targets} == set(map(str, range(members)))


def restart(secs: float, took: bool = True) -> dict:
    return {"event": "2s restart", "action": "restart", "server": 0, "begin_secs": 2, "end_secs": 2 + secs, "took": took, "detail": ""}


def found(*rules: str) -> list[dict[str, str]]:
    return [{"rule": rule, "reason": rule} for rule in rules]


@pytest.mark.parametrize(
    ("changes", "has_members", "status"),
    [
        ({}, False, PASSED),
        ({"findings": found("stalled", "wrong-mix", "counts-do-not-fit")}, False, PASSED),
        ({"findings": found("unknown", "lost-writes")}, False, BUG),
        ({"findings": found("stale-members")}, True, BUG),
        ({"findings": found("failed"), "has_store_failed": True}, True, BUG),
        ({"findings": found("failed")}, True, NOT_TRIED),
        ({"findings": found("failed"), "has_store_failed": True, "has_error_replies": True}, True, NOT_TRIED),
        ({"findings": found("failed"), "has_store_failed": True, "events": [restart(30)]}, False, NOT_TRIED),
        ({"events": [restart(3, took=False), restart(4)]}, False, PASSED),
        ({"findings": found("unknown"), "has_error_replies": True, "has_hang_ups": True}, False, NOT_TRIED),
        ({"findings": found("unknown"), "failed_share": 0.01}, False, NOT_TRIED),
        ({"findings": found("unknown"), "has_hang_ups": True}, False, BUG),
        ({"findings": found("unknown"), "has_hang_ups": True, "failed_share": 0.01}, True, PASSED),
        ({"findings": found("refused"), "failed_share": 0.5}, True, NOT_TRIED),
        ({"findings": found("nothing-measured")}, False, NOT_TRIED),
        ({"has_partial_audit": True}, True, NOT_TRIED),
        ({"events": [restart(1, took=False)]}, True, NOT_TRIED),
    ],
)
def test_a_run_with_a_summary(changes: dict, has_members: bool, status: str) -> None:
    assert results.judge(Outcome(1, Path(), [], SOUND | changes), "", has_members).status == status


@pytest.mark.parametrize(
    ("rule", "first_line"),
    [
        ("stale-members", "A member must refuse, but member 2 did not."),
        ("not-linearizable", "Operations must have an order, but not so for key '7':"),
    ],
)
def test_a_bug_report_uses_the_rule_of_its_violation(rule: str, first_line: str) -> None:
    findings = [
        {"rule": "not-linearizable", "reason": "Operations must have an order, but these have none."},
        {"rule": "stale-members", "reason": "A member must refuse, but member 2 did not."},
    ]
    get = {"text": "found nothing", "member": 2, "begin_secs": 1.0, "end_secs": 1.5}
    violation = {"rule": rule, "key": "7", "operations": [get]}
    summary = SOUND | {"findings": findings, "violation": violation, "member_reads": {"compared": 1}}
    result = results.judge(Outcome(1, Path(), [], summary), "", has_members=True)
    assert result.status == BUG
    assert result.text.splitlines() == [first_line, "  1.000000 to 1.500000 s     found nothing at member 2"]


@pytest.mark.parametrize(
    ("kind", "role", "reason", "complaints", "status"),
    [
        ("unsupported", "client", "", "", NOT_TRIED),
        ("contract", "client", "", "The store must answer a pipeline.\n  came   -ERR protocol error\nrun with: --target-options serial", BUG),
        ("contract", "client", "", "The store must keep a value that is not UTF-8.\n  came   $1", BUG),
        ("contract", "client", "", "The store must keep a value that is not UTF-8.\n  came   -ERR no UTF-8", NOT_TRIED),
        ("timeout", "server", "was not ready within 60 s", "", NOT_TRIED),
        ("failed", "server", "ended with exit code 1 before the cluster was complete", "", NOT_TRIED),
        ("failed", "server", "failed", "the store ended with exit code 3", BUG),
        ("failed", "server", "failed", "the store did not answer at it within 30 s (ready-secs)", NOT_TRIED),
        ("failed", "server", "failed", "within 30 s (ready-secs): The store must reply.\n  came   nothing for 2.4 s", NOT_TRIED),
        ("failed", "server", "failed", "the disk is full under it\nthe store ended with exit code 1", NOT_TRIED),
        ("failed", "server", "failed", "[Errno 28] No space left on device\nthe store ended with exit code 1", NOT_TRIED),
        ("failed", "server", "failed", "no answer within 30 s (ready-secs)\nthe store ended with exit code 3", BUG),
        ("failed", "server", "failed", "OSError: [Errno 98] Address already in use", NOT_TRIED),
        ("failed", "server", "did not start", "No module named raft", NOT_TRIED),
        ("failed", "server", "did not start", "The store must answer a get.", BUG),
    ],
)
def test_a_run_without_a_summary(kind: str, role: str, reason: str, complaints: str, status: str) -> None:
    failure = {"kind": kind, "role": role, "node": "node0", "reason": reason, "message": complaints}
    assert results.judge(Outcome(1, Path(), [failure], None), complaints, has_members=False).status == status


@pytest.mark.parametrize(("may_fill", "status"), [(False, BUG), (True, NOT_TRIED)])
def test_refusals_after_a_fault_are_a_bug_unless_the_store_may_be_full(may_fill: bool, status: str) -> None:
    summary = SOUND | {"findings": found("failed"), "has_store_failed": True, "errors": 1, "events": [restart(1)]}
    assert results.judge(Outcome(1, Path(), [], summary), "", True, may_fill).status == status


@pytest.mark.parametrize(("has_store_failed", "status"), [(False, NOT_TRIED), (True, BUG)])
def test_a_server_hangs_only_if_the_workload_has_stalled(has_store_failed: bool, status: str) -> None:
    summary = SOUND | {"findings": found("failed"), "has_store_failed": has_store_failed}
    result = results.judge(Outcome(1, Path(), [FAILED_SERVER], summary), "the store hangs: it did not answer", False)
    assert (result.status, result.ends_check) == (status, has_store_failed)


@pytest.mark.parametrize(
    ("came", "may_be"),
    [("-READONLY", True), ("+OK, then the end of the connection", True), ("nothing for 2.0 s", True), ("$1", False)],
)
def test_only_errors_hang_ups_and_silence_may_be_an_election(came: str, may_be: bool) -> None:
    failure = {"kind": "contract", "role": "client", "message": f"The store must answer.\n  came   {came}"}
    assert results.may_be_election(Outcome(1, Path(), [failure], None), "") == may_be


FULL = (
    "ERR the store is full",
    "ERR StoreFull",
    "OOM",
    "ERR_NO_SPACE",
    "ERR not enough memory",
    "ERR no room left",
    "ERR max keys reached",
    "ERR limit reached",
    "ERR OutOfSpace",
    "ENOSPC",
    "ERR store fully occupied",
    "Loading failed: out of memory",
    "ERR log full, compaction pending",
)
NOT_FULL = (
    "ERR no leader",
    "ERR time limit exceeded",
    "ERR too many retries",
    "ERR max attempts reached",
    "ERR log not fully replayed",
    "ERR proposal queue full",
    "ERR unknown namespace",
    "LOADING Redis is loading the dataset in memory",
)


@pytest.mark.parametrize("reply", [*FULL, *NOT_FULL])
def test_a_store_may_refuse_writes_after_a_fault_if_it_says_that_it_is_full(reply: str) -> None:
    findings = [*found("failed"), {"rule": "unknown", "reason": f'(seen: it answers "{reply}")'}]
    summary = SOUND | {"findings": findings, "has_store_failed": True, "has_error_replies": True, "events": [restart(1)]}
    assert results.judge(Outcome(1, Path(), [], summary), "", True).status == (NOT_TRIED if reply in FULL else BUG)


def test_members_count_as_full_even_if_only_the_search_for_a_member_is_told_so() -> None:
    findings = [{"rule": "failed", "reason": 'no server acknowledges a write (node0: it answers "ERR full")'}]
    summary = SOUND | {"findings": findings, "has_store_failed": True, "events": [restart(1)]}
    assert results.judge(Outcome(1, Path(), [], summary), "", True).status == NOT_TRIED


@pytest.mark.parametrize(("has_hang_ups", "status"), [(False, NOT_TRIED), (True, BUG)])
def test_after_a_failed_last_get_a_load_is_not_tried_but_a_hang_up_stays_a_bug(has_hang_ups: bool, status: str) -> None:
    summary = SOUND | ({"findings": found("unknown"), "has_hang_ups": True} if has_hang_ups else {})
    assert results.judge(Outcome(1, Path(), [FAILED_SERVER], summary), "the store hangs", False).status == status


@pytest.mark.parametrize(
    ("changes", "status"),
    [({}, PASSED), ({"findings": found("failed"), "has_store_failed": True}, NOT_TRIED), ({"findings": found("lost-writes")}, BUG)],
)
def test_a_full_disk_excuses_failures_but_no_lost_write(changes: dict, status: str) -> None:
    assert results.judge(Outcome(1, Path(), [], SOUND | changes), "the disk is full under it", True).status == status


def test_a_member_whose_port_is_taken_has_broken_no_rule() -> None:
    breach = {"kind": "contract", "role": "client", "message": "The store must answer.\n  came   the end of the connection"}
    complaints = "OSError: Address already in use\nthe store ended with exit code 1"
    assert results.judge(Outcome(1, Path(), [FAILED_SERVER, breach], None), complaints, True).status == NOT_TRIED


@pytest.mark.parametrize(("complaints", "status"), [("", PASSED), ("the store ended with exit code 3", BUG)])
def test_a_load_runs_again_after_a_hang_up_unless_a_member_has_crashed(
    complaints: str, status: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    failure = {"kind": "contract", "role": "client", "message": "The store must answer.\n  came   the end of the connection"}
    runs = iter([(Outcome(1, Path("absent"), [failure], None), complaints), (Outcome(0, Path("absent"), [], SOUND), "")])
    check = Check(["etcd-replicated"])
    monkeypatch.setattr(check, "_run", lambda _: next(runs))
    assert check._try(loads.CONTRACT, 1).status == status


@pytest.mark.parametrize(
    ("complaints", "words"),
    [("it did not answer within 30 s (ready-secs)", "did not become ready"), ("the disk is full\nthe store ended", "disk was full")],
)
def test_an_unready_server_or_a_full_disk_prevents_a_pass(complaints: str, words: str) -> None:
    check = Check(["etcd-replicated"])
    check._results = [(loads.CONTRACT, results.Result(PASSED, "")), (loads.DELETES, results.Result(NOT_TRIED, "no deletes"))]
    assert check.sum_up() == 0
    check._results.append((loads.GROWTH, results.judge(Outcome(1, Path(), [FAILED_SERVER], None), complaints, True)))
    with pytest.raises(UsageError, match=words):
        check.sum_up()


def test_an_unready_server_prevents_a_pass_even_if_another_has_only_failed_its_last_get() -> None:
    complaints = "it did not answer within 30 s (ready-secs)\nthe store hangs"
    assert results.judge(Outcome(1, Path(), [FAILED_SERVER], SOUND), complaints, False).inconclusive_reason


@pytest.mark.parametrize(
    ("failures", "summary", "has_refused"),
    [
        ([{"kind": "unsupported", "role": "client", "message": "the store refuses values of 1000 bytes"}], None, True),
        ([], SOUND | {"findings": found("refused"), "errors": 9, "failed_share": 0.5}, True),
        ([], SOUND | {"has_partial_audit": True}, False),
        ([], SOUND, False),
        ([], None, False),
    ],
)
def test_kill_all_busy_has_changing_lengths_unless_the_store_has_refused_them(
    failures: list[dict], summary: dict | None, has_refused: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    check = Check(["etcd-replicated"])
    check._subject = replace(check._subject, refuses_lengths=not has_refused)
    monkeypatch.setattr(check, "_run", lambda _: (Outcome(1, Path("absent"), failures, summary), ""))
    check._try(loads.CHANGING_LENGTHS, 1)
    busy = loads.loads(check._subject)[-1]
    assert ("24..1000" in busy.words) != has_refused
    assert ("one length" in busy.remark) == has_refused


@pytest.mark.parametrize("has_deletes", [False, True])
def test_two_loads_with_faults_have_deletes_if_the_store_does(has_deletes: bool) -> None:
    planned = loads.loads(Subject(3, is_durable=True, has_deletes=has_deletes))
    deleting = [load.name for load in planned if load.events and "delete=" in load.flags]
    assert deleting == (["pause", "kill-all-busy"] if has_deletes else [])


def test_passes_of_only_the_loads_with_faults_are_too_few_for_exit_code_0() -> None:
    check = Check(["etcd-replicated"])
    check._results = [(load, results.Result(PASSED if load.events else NOT_TRIED, "")) for load in loads.loads(check._subject)]
    with pytest.raises(UsageError, match="could not be checked"):
        check.sum_up()
    check._results.append((loads.CONTRACT, results.Result(PASSED, "")))
    assert check.sum_up() == 0


def test_a_bug_of_expiry_names_the_time_to_live(monkeypatch: pytest.MonkeyPatch) -> None:
    check = Check(["etcd-replicated"])
    summary = SOUND | {"findings": found("not-linearizable")}
    monkeypatch.setattr(check, "_run", lambda _: (Outcome(1, Path("absent"), [], summary), ""))
    assert "time to live" in check._try(loads.EXPIRY, 1).text
    assert "time to live" not in check._try(loads.CONTRACT, 1).text


FAILED_BRIDGE = FAILED_SERVER | {"role": "bridge", "node": "node1"}
HAS_STOPPED = SOUND | {"findings": found("failed"), "has_store_failed": True}


def rechecked(result: str) -> dict:
    return {"store": {"recheck": result}}


def with_errors(reply: str) -> dict:
    return SOUND | {"findings": [{"rule": "unknown", "reason": f'it answers "{reply}"'}], "has_error_replies": True, "failed_share": 0.5}


def with_second_failure(reason: str) -> dict:
    return HAS_STOPPED | {"findings": [*found("failed"), {"rule": "failed", "reason": reason}], "events": [restart(1)]}


def breach(came: str, rule: str = "x") -> dict:
    return {"kind": "contract", "role": "client", "node": "node1", "reason": "", "message": f"The store must {rule}.\n  came   {came}"}


@pytest.mark.parametrize(
    ("failures", "summary", "status", "is_inconclusive"),
    [
        ([], SOUND, PASSED, False),
        ([], HAS_STOPPED, NOT_TRIED, True),
        ([], HAS_STOPPED | rechecked("unknown"), NOT_TRIED, True),
        ([], HAS_STOPPED | rechecked("reads-fail"), BUG, False),
        ([], HAS_STOPPED | rechecked("writes-fail"), BUG, False),
        ([], HAS_STOPPED | rechecked("reads-fail") | {"events": [restart(0) | {"action": "kill"}]}, NOT_TRIED, True),
        ([], HAS_STOPPED | rechecked("reads-fail") | {"events": [restart(30)]}, NOT_TRIED, False),
        ([], with_second_failure('it answers "OOM"') | rechecked("writes-fail"), NOT_TRIED, False),
        ([], with_second_failure("no answer came") | rechecked("writes-fail"), BUG, False),
        ([], HAS_STOPPED | {"has_wrong_order": True}, BUG, False),
        ([], with_second_failure('it answers "OOM"') | {"has_wrong_order": True}, BUG, False),
        ([], SOUND | rechecked("reads-fail"), PASSED, False),
        ([], with_errors("ERR timeout") | rechecked("reads-fail"), BUG, False),
        ([], with_errors("ERR no") | rechecked("writes-fail"), NOT_TRIED, True),
        ([FAILED_BRIDGE], HAS_STOPPED, NOT_TRIED, True),
        ([FAILED_BRIDGE], SOUND, NOT_TRIED, True),
        ([FAILED_BRIDGE], SOUND | {"findings": found("lost-writes")}, BUG, False),
        ([FAILED_SERVER, FAILED_BRIDGE], HAS_STOPPED, BUG, False),
        ([], SOUND | {"findings": found("unknown"), "has_hang_ups": True, "failed_share": 0.5}, NOT_TRIED, True),
        ([], with_errors("ERR timeout"), NOT_TRIED, True),
        ([], with_errors("ERR the store is full"), NOT_TRIED, False),
        ([breach("nothing for 1.5 s")], None, NOT_TRIED, True),
        ([breach("-ERR timeout")], None, NOT_TRIED, True),
        ([breach("-ERR too long", "keep a value of 100000 bytes")], None, NOT_TRIED, False),
        ([breach("$0\\r\\n\\r\\n")], None, BUG, False),
    ],
)
@pytest.mark.parametrize("has_members", [False, True], ids=["single", "members"])
def test_silence_behind_a_bridge_is_a_bug_only_if_a_new_bridge_meets_it_too(
    failures: list[dict], summary: dict | None, status: str, is_inconclusive: bool, has_members: bool
) -> None:
    outcome = Outcome(1, Path(), failures, summary)
    result = results.through_bridge(results.judge(outcome, "", has_members), outcome, "")
    assert (result.status, bool(result.inconclusive_reason)) == (status, is_inconclusive)


@pytest.mark.parametrize("is_restarted", [False, True])
def test_a_failure_behind_a_bridge_mentions_a_killed_server_only_if_it_stayed_down(is_restarted: bool) -> None:
    kill = restart(0) | {"action": "kill"}
    outcome = Outcome(1, Path(), [], HAS_STOPPED | {"events": [kill, restart(1)] if is_restarted else [kill]})
    result = results.through_bridge(results.judge(outcome, "", has_members=True), outcome, "")
    assert result.inconclusive_reason
    assert (results.SERVER_IS_DOWN in result.text) != is_restarted


@pytest.mark.parametrize(("outage_secs", "is_noted"), [(4.027, True), (4.004, True), (3.5, False)])
def test_a_pass_notes_that_no_leader_served_during_a_pause(outage_secs: float, is_noted: bool) -> None:
    pause = restart(4.006) | {"action": "pause", "outage_secs": outage_secs}
    result = results.judge(Outcome(0, Path(), [], SOUND | {"events": [pause]}), "", has_members=True)
    assert result.status == PASSED
    assert ("no new leader served" in result.text) == is_noted


FULL_BEHIND_BRIDGE = (
    "full",
    "store is full",
    "kvstore is full",
    "ErrFull",
    "ErrStoreFull",
    "ErrOOM",
    "ERR_NO_SPACE",
    "database or disk is full",
    "put: out of memory",
    "too many keys",
)
LIBRARY_ERRORS = (
    "invalid memory address or nil pointer dereference",
    "connection pool is full",
    "429 Too Many Requests",
    "no buffer space available",
    "can't find service Namespace.Get",
    "limit reached",
    "pool: full",
    "no space in the send buffer",
    "too many keys in one batch",
)


@pytest.mark.parametrize("error", [*FULL_BEHIND_BRIDGE, *LIBRARY_ERRORS])
@pytest.mark.parametrize("prefix", ["ERR ", "ERR bridge: "])
def test_errors_behind_a_bridge_prevent_a_pass_unless_they_say_that_the_store_is_full(prefix: str, error: str) -> None:
    during_load = with_errors(prefix + error)
    after_restart = with_second_failure(f'it answers "{prefix}{error}"')
    for summary in (during_load, after_restart):
        outcome = Outcome(1, Path(), [], summary)
        result = results.through_bridge(results.judge(outcome, "", has_members=True), outcome, "")
        assert result.status == NOT_TRIED
        assert bool(result.inconclusive_reason) == (error in LIBRARY_ERRORS)
        assert (results.FULL_STORE_HINT in result.text) == (error in LIBRARY_ERRORS)


def test_a_reordered_pipeline_is_shown_even_if_another_failure_comes_first() -> None:
    summary = with_second_failure("the pipeline was reordered") | {"has_wrong_order": True}
    result = results.judge(Outcome(1, Path(), [], summary), "", has_members=False)
    assert result.status == BUG
    assert "the pipeline was reordered" in result.text
