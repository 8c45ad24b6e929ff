"""check STORE [flags] [-- flags of each run]

Looks for bugs in a store: tries its contract, and runs short loads and faults, each on a new start.

A STORE is a description like mine.toml, or a name that the study stores takes.

The loads have races on few keys, growth, long keys, changing lengths, deletes and expiry. With
members = 3 or more, a minority is paused, cut off and killed. With durable = true, killed servers
are restarted, and all are killed at once. What the store refuses counts as not tried.

Exit codes: 0 no bug was found, which is no proof; 1 a bug; 2 the store could not be checked.
"""

from __future__ import annotations

import shutil
import textwrap
from dataclasses import replace

from bench.launcher.command_line.arguments import parse
from bench.launcher.common.errors import LaunchError, SshFailed, UsageError
from bench.launcher.common.flag_words import flag_value
from bench.launcher.common.terminal import note, say
from bench.launcher.faults import user_namespace
from bench.launcher.other_stores.known_stores import STORES
from bench.launcher.other_stores.store_description import NEEDS_BRIDGE
from bench.launcher.result_files.results import check_logs
from bench.launcher.study.analysis.report import report
from bench.launcher.study.check_study import loads, results
from bench.launcher.study.check_study.loads import Load, Subject
from bench.launcher.study.check_study.results import BUG, NOT_TRIED, PASSED, Result
from bench.launcher.study.engine.outcome import COMPLAINTS, Outcome
from bench.launcher.study.engine.runner import Request
from bench.launcher.study.engine.series import Series
from plots.summary import FIRST_LEADER
from plots.units import many

FLAGS_HELP = """\
Flags; a flag of a run, like --hosts-file or --server-args, may stand on either side of --:
  --repetitions COUNT    rounds of all loads, each with another seed [default: 1]
  --secs SECONDS         seconds of each load without faults [default: 2 to 5]
  --on-failure WHAT      continue or stop after a bug [default: continue]
  --bin-dir DIR          runs the programs in DIR and builds nothing
  --dry-run              prints the planned runs' commands and runs none
  --name NAME            the link to the study's directory [default: check]
  --studies DIR          the directory for studies [default: studies]
  --no-report            draws no report of a bug
  -h, --help             a summary, or this text"""
# The flags of a run that the study sets itself.
RESERVED = ("--store", "--target", "--hosts", "--event", "--replicas", "--servers", "--logs")
# The client then ends at once if the store lacks a feature, and limits the stages after the window.
FOR_CHECK = "--for-check"
# The words of the store's runner for a server that listens on all addresses.
LISTENS_WIDELY = "public addresses"
# Sentinels must fail over while a member is away.
DOWN_AFTER_MILLIS = 1000
# The directory of batchkv's own members, in each run's directory. Their journals reserve some hundred MiB.
DATA_DIR = "data"
NAME_WIDTH, STATUS_WIDTH = 18, 11


class Check(Series):
    name = "check"
    help = __doc__ or ""
    flags_help = FLAGS_HELP
    examples = ("mine.toml", "etcd-replicated", "mine.toml -- --hosts-file nodes")
    dry_run_note = (
        "If the members tell their roles, the faults name the leader and a follower instead of numbers. "
        "If the store has deletes, pause and kill-all-busy use them."
    )

    def __init__(self, argv: list[str]) -> None:
        super().__init__(argv)
        if len(self.operands) != 1:
            raise UsageError(f"check takes one store, like mine.toml, but got {len(self.operands)}: see --help")
        for flag in RESERVED:
            if flag_value(self.flags, flag) is not None:
                raise UsageError(f"{flag} is set by check for each run: leave it out")
        self._is_local = flag_value(self.flags, "--hosts-file") is None
        self._store_words = _store_words(self.operands[0])
        self._subject = self._find_subject()
        self._results: list[tuple[Load, Result]] = []
        self._runs_with_bugs: list[Outcome] = []
        self._has_warned = False
        self._may_fill = False

    def execute(self) -> int:
        """Only a bug has the exit code 1."""
        try:
            code = super().execute()
        except (LaunchError, OSError) as error:
            raise UsageError(str(error)) from None
        return UsageError.exit_code if code == 1 and not self._runs_with_bugs else code

    def _find_subject(self) -> Subject:
        config = parse(self._store_words)
        if config.store is None:
            return Subject(config.replicas or 1, is_durable=bool(config.replicas), tells_roles=True)
        members = config.replication.members if config.replication else 1
        return Subject(members, config.store.is_durable, protocol=config.store.protocol, has_bridge=bool(config.store.bridge))

    def _request(self, load: Load, round_number: int) -> Request:
        counts = ["--servers", str(self._subject.members)]
        counts += [] if flag_value(self.flags, "--clients") else ["--clients", "1"]
        seed = ["--seed", str(round_number)] if round_number > 1 else []
        place = ["--local", *(["--isolate"] if load.cuts_links else [])] if self._is_local else []
        window = ["--secs", str(load.secs)] if load.events and self.options.secs else []
        words = [*self._store_words, *counts, *place, *load.words, *self.flags, *window, *seed]
        return Request(load.name if round_number == 1 else f"{load.name}-{round_number}", words)

    def _rounds(self) -> range:
        return range(1, (self.options.repetitions or 1) + 1)

    def planned(self) -> list[Request]:
        possible = [load for load in loads.loads(self._subject) if not load.obstacle]
        return [self._request(load, number) for number in self._rounds() for load in possible]

    def check_node_software(self, planned: list[Request]) -> None:
        """Only the first load must be possible. On nodes without root or iptables, the load `cut` counts as not tried."""
        super().check_node_software(planned[:1])

    def check(self, planned: list[Request]) -> None:
        """Checks only the first load's flags. If those of a later load are refused, it counts as not tried."""
        self.runner.check(planned[0])
        if self._is_local and self._subject.minority and (obstacle := user_namespace.obstacle()):
            self._subject = replace(self._subject, cut_obstacle=f"it {obstacle}")

    def measure(self) -> None:
        end: str | None = None
        for round_number in self._rounds():
            # Earlier runs show whether later ones can name roles, and can delete.
            for place in range(len(loads.loads(self._subject))):
                load = loads.loads(self._subject)[place]
                obstacle = load.obstacle or end
                result = Result(NOT_TRIED, obstacle) if obstacle else self._try(load, round_number)
                self._results.append((load, result))
                say(_lines(load, result))
                is_bug = result.status == BUG
                if result.ends_check or (is_bug and self.options.on_failure == "stop"):
                    end = f"the check has ended at {load.name}"
            if end:
                return

    def _try(self, load: Load, round_number: int) -> Result:
        request = self._request(load, round_number)
        has_members = self._subject.members > 1
        outcome, complaints = self._run(request)
        if has_members and results.may_be_election(outcome, complaints):
            # An election is unlikely to interrupt the contract twice.
            outcome, complaints = self._run(replace(request, name=f"{request.name}-again"))
        self._learn_roles(outcome)
        result = results.judge(outcome, complaints, has_members, self._may_fill)
        if self._subject.has_bridge:
            result = results.through_bridge(result, outcome, complaints)
        self._warn_of_addresses(complaints)
        if load is loads.DELETES and result.status == PASSED:
            self._subject = replace(self._subject, has_deletes=True)
        if load is loads.CHANGING_LENGTHS and not result.inconclusive_reason:
            refuses_lengths = result.status == NOT_TRIED and results.has_refused_load(outcome)
            self._subject = replace(self._subject, refuses_lengths=refuses_lengths)
        if load is loads.GROWTH and result.status == NOT_TRIED and outcome.summary:
            self._may_fill = results.has_refusals(outcome.summary)
        if load is loads.CONTRACT and not outcome.summary:
            result = replace(result, ends_check=True)
        if result.status != BUG and (outcome.files / DATA_DIR).is_dir():
            shutil.rmtree(outcome.files / DATA_DIR)
        if result.status == PASSED and load.remark:
            return replace(result, text=f"{result.text}; {load.remark}")
        if result.inconclusive_reason:
            return replace(result, text=f"{result.text}\nfiles: {outcome.files}")
        if result.status != BUG:
            return result
        self._runs_with_bugs.append(outcome)
        command = self.command(request) if "--bin-dir" in self.values else request.command
        advice = NEEDS_BRIDGE if NEEDS_BRIDGE in complaints and NEEDS_BRIDGE not in result.text else ""
        lines = [result.text, load.hint, advice, f"files: {outcome.files}", f"repeat: {command}"]
        return replace(result, text="\n".join(filter(None, lines)))

    def _run(self, request: Request) -> tuple[Outcome, str]:
        """The outcome, and the launcher's error messages."""
        outcome = self.runner.run(self.folder.path, replace(request, words=[*request.words, FOR_CHECK]))
        if lost := outcome.failure(SshFailed.kind):
            raise SshFailed(lost.get("message") or lost["reason"])
        # A full disk may have ended the store, or prevented the run.
        check_logs(self.folder.path)
        return outcome, (self.folder.path / request.name / COMPLAINTS).read_text(encoding="utf-8").strip()

    def _warn_of_addresses(self, complaints: str) -> None:
        warning = next((line for line in complaints.splitlines() if LISTENS_WIDELY in line), None)
        if warning and not self._has_warned:
            self._has_warned = True
            note(warning)

    def _learn_roles(self, outcome: Outcome) -> None:
        if outcome.summary and FIRST_LEADER in outcome.summary.get("store", {}):
            self._subject = replace(self._subject, tells_roles=True)

    def sum_up(self) -> int:
        def named(status: str) -> list[str]:
            return list(dict.fromkeys(load.name for load, result in self._results if result.status == status))

        bugs, passed, untried = named(BUG), named(PASSED), named(NOT_TRIED)
        drawable = [run for run in self._runs_with_bugs if run.summary]
        if drawable and not self.options.no_report:
            report(max(drawable, key=lambda run: "violation" in (run.summary or {})).files)
        say("")
        if untried:
            say(f"Not tried: {', '.join(untried)}.")
        if bugs:
            say("If a bug is rare, its repeat command may pass. Then run that command several times.")
            say(f"A bug showed in: {', '.join(bugs)}.")
            return 1
        if not any(load.name in passed for load in loads.WITHOUT_FAULTS):
            raise UsageError("the store could not be checked: see above")
        for _, result in self._results:
            if result.inconclusive_reason:
                raise UsageError(result.inconclusive_reason)
        limits = "short runs miss rare bugs" + (", and a kill is no loss of power" if self._subject.is_durable else "")
        say(f"No bug was found in {many(len(passed), 'load')}. That is no proof: {limits}.")
        if self._subject.has_bridge and self._subject.members > 1:
            say("Through a bridge no member is read on its own, so a deposed leader's stale reads are likely to be missed.")
        return 0

    def conclude_early(self, error: LaunchError | None) -> str:
        """A check is not resumed."""
        return ""


def _store_words(name: str) -> list[str]:
    if "://" in name:
        raise UsageError("check starts the store anew for each load, so it takes no URL: write a description")
    known = STORES.get(name)
    if known is None or not known.is_native:
        sentinels = ["--down-after-ms", str(DOWN_AFTER_MILLIS)] if known and known.has_sentinels else []
        return ["--store", name, *sentinels]
    partitions = ["--partitions", str(known.partitions)] if known.partitions else []
    return ["--replicas", str(known.members), "--data-dir", DATA_DIR, *partitions] if known.members > 1 else []


def _lines(load: Load, result: Result) -> str:
    indented = textwrap.indent(result.text, " " * (NAME_WIDTH + STATUS_WIDTH)).lstrip()
    return f"{load.name:<{NAME_WIDTH}}{result.status:<{STATUS_WIDTH}}{indented}"
