"""A study with a grid. It keeps each result at once, and the same command resumes it."""

from __future__ import annotations

import os
import shlex
import socket
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from datetime import datetime, timedelta, timezone
from functools import partial
from itertools import count
from pathlib import Path
from statistics import mean

from bench.launcher.common import installation
from bench.launcher.common.errors import LaunchError, UsageError
from bench.launcher.common.flag_words import without_flags
from bench.launcher.common.terminal import copied_to, say
from bench.launcher.programs.digests import digests
from bench.launcher.study.analysis import default_load
from bench.launcher.study.analysis.description import Mislabelled
from bench.launcher.study.analysis.report import complain
from bench.launcher.study.engine.outcome import COMPLAINTS, COUNTED, VERDICTS, Outcome
from bench.launcher.study.engine.progress import Progress, duration
from bench.launcher.study.engine.runner import Request, Runner
from bench.launcher.study.engine.study import LOG, Stopped, Study
from bench.launcher.study.engine.time_estimate import of_run
from bench.launcher.study.grid_studies import (
    available_nodes,
    course,
    labels,
    other_stores,
    point_texts,
    presets,
    tables,
)
from bench.launcher.study.grid_studies.arguments import Arguments
from bench.launcher.study.grid_studies.plan import Definition, Run
from bench.launcher.study.grid_studies.study_dir import FORMAT_VERSION, Row, StudyDir, kept_choices
from plots.summary import Summary

PAUSE_SECS = 1


class Grid(Study):
    def __init__(self, typed: Arguments) -> None:
        """Opens the study's directory, unless this is a dry run. Raises a LaunchError."""
        typed = available_nodes.with_testbed(typed) if typed.command == "record" else typed
        self.options = replace(typed, pause=presets.given(typed.pause, PAUSE_SECS))
        self._preset = presets.PRESETS[typed.command]
        capacity = available_nodes.find_capacity(typed)
        name = typed.name or typed.command + ("-quick" if typed.quick else "")
        self._define = partial(presets.definition, typed, capacity, **kept_choices(typed.studies / name))
        self._definition = definition = self._define()
        fits_batch_size = self._preset.fits_batch_size and "batch-size" not in typed.axes
        self._sizing_points = other_stores.points_with_default_load(definition) if fits_batch_size else []
        if self._sizing_points:
            self.dry_run_note = "Short runs come first. If they find a store slow, all runs get a smaller --batch-size."
        # By load group: the short run with the smallest batches, if any had a result.
        self._pilot_loads: dict[str, Summary | None] = {}
        labels.check_points(definition)
        if definition.left_out:
            complain(available_nodes.left_out_notice(definition, capacity.nodes))
        self._runs = definition.runs()
        if typed.dry_run:
            return
        self._folder = StudyDir(typed.studies, name, definition, self._tables_json)
        self.directory = self._folder.path
        self._runs = self._folder.pending(typed.retry_failed)
        total = definition.runs_total
        self.runner = Runner(self.options, Progress(total, total - len(self._runs)))
        with copied_to(self.directory / LOG):
            say(f"study {name}: {len(self._runs)} of {total} runs to do; files: {self.directory}")

    def _tables_json(self, rows: list[Row]) -> list[dict[str, object]]:
        return [table.to_json() for table in self._preset.report_tables(self._definition, rows)]

    def _request(self, run: Run) -> Request:
        return Request(f"runs/{run.order}", self._definition.words(run), point_texts.label(run.point, run.repetition))

    def planned(self) -> list[Request]:
        return list(map(self._request, self._runs))

    def duration(self, planned: list[Request]) -> str:
        return duration(estimated_secs(self._definition, self._runs, self._folder.rows, self.options.pause or 0))

    def begin(self, planned: list[Request]) -> None:
        """Raises Mislabelled if the earlier runs had other programs, also in a finished study."""
        programs = self.runner.programs(Request("", self._definition.launcher_args))
        labels.check_programs(digests(programs), self._folder.rows)
        if programs:
            other_stores.check_builds(self._definition, programs, self._folder.rows)

    def measure(self) -> None:
        if not self._folder.rows:
            self._fit_batch_size()
        if not self._runs:
            day = self._folder.rows[-1]["started_at"][:10]
            say(f"Nothing was measured now: the results are from {day}. More --repetitions add runs. {self._anew()}")
        for run in self._runs:
            self._folder.check_space()
            row = self._execute(run)
            labels.check(self._definition, row, self._folder.rows)
            self._folder.add(row)
            self.runner.progress.say(point_texts.result(row))
            if row["verdict"] == "FAILED" and self.options.on_failure == "stop":
                raise Stopped

    def _fit_batch_size(self) -> None:
        """Gives all points smaller batches if a store is slow. It might else answer no batch in the measured window.

        Raises a LaunchError if no short run has a result, because later sessions keep the size.
        """
        requests = other_stores.requests_max(self._definition) if self._sizing_points else 0
        if not requests:
            return
        summaries = self._run_pilots(self._sizing_points, "batches")
        if not summaries:
            raise LaunchError("the study needs a short run for its batch size, unless you give the axis batch-size")
        size = min(default_load.fitted_batch_size(each, requests, presets.LOAD_BATCH_SIZE) for each in summaries)
        if size == presets.LOAD_BATCH_SIZE:
            return
        self.runner.progress.say(f"a store is slow, so all points get batches of {size}")
        self._definition = self._define(fitted_batch_size=size)
        self._folder.redefine(self._definition)
        self._runs = self._definition.runs()

    def _execute(self, run: Run) -> Row:
        """Raises a LaunchError if the run has no result, so that it stays pending."""
        with busy_loop() if self._preset.has_busy_loops and tables.has_busy_loop(run.order) else nullcontext():
            request, outcome = self._run_with_equal_load(run)
        outcome.require_result()
        verdict, failure = outcome.judge()
        summary = outcome.summary or {}
        began = datetime.now(timezone.utc) - timedelta(seconds=self.runner.last_secs)
        return {
            "format_version": FORMAT_VERSION,
            "study": self._folder.path.name,
            "part": run.part,
            "point": run.point,
            "repetition": run.repetition,
            "order": run.order,
            "command": " ".join([self._definition.command(run), *request.words[len(self._definition.words(run)) :]]),
            "flags": self._definition.flags_of(run),
            "seed": self._definition.flags_of(run).get("seed"),
            "commit": summary.get("commit", "unknown"),
            "host": socket.gethostname(),
            "started_at": began.isoformat().replace("+00:00", "Z"),
            "elapsed_secs": self.runner.last_secs,
            "verdict": verdict,
            "reasons": summary.get("reasons", []),
            "failure": failure,
            "files": str(outcome.files.relative_to(self._folder.path)),
            "summary": outcome.summary,
        }

    def _run_with_equal_load(self, run: Run) -> tuple[Request, Outcome]:
        """Executes a run. All runs that differ only in their store or repetition get the same default batch size."""
        request = self._request(run)
        first = other_stores.earlier_load(run, self._folder.rows) or self._pilot_load_of_group(run)
        if first is None or not default_load.is_reduced_for_speed(first):
            outcome = self.runner.run(self._folder.path, request)
            if first is None or not default_load.is_reduced_for_speed(outcome.summary or {}):
                return request, outcome
            # Only this run found the store slow, so it is repeated with the load of the group's first run.
            self.runner.progress.add(1)
        words = [*request.words, default_load.BATCH_SIZE_FLAG, str(default_load.batch_size(first))]
        request = replace(request, words=words)
        return request, self.runner.run(self._folder.path, request)

    def _pilot_load_of_group(self, run: Run) -> Summary | None:
        """Makes one pilot run for each store of a run's load group that may be slow. Returns the run with the smallest batches."""
        group = other_stores.load_group(run)
        if group in self._pilot_loads:
            return self._pilot_loads[group]
        summaries = self._run_pilots(other_stores.pilot_points(self._definition, run), str(run.order))
        self._pilot_loads[group] = smallest = min(summaries, key=default_load.batch_size, default=None)
        if smallest and default_load.is_reduced_for_speed(smallest):
            size = default_load.batch_size(smallest)
            self.runner.progress.say(f"a store is slow, so all stores get batches of {size:,} at this point")
        return smallest

    def _run_pilots(self, points: list[Run], name: str) -> list[Summary]:
        """Makes a short run that does not count at each point. Returns the results, and explains each missing one."""
        summaries = []
        for number, run in enumerate(points):
            words = [*without_flags(self._definition.words(run), ["--event"]), *default_load.PILOT_FLAGS]
            point = point_texts.describe(run.point)
            request = Request(f"{default_load.PILOT_DIRECTORY}s/{name}-{number}", words, f"load of {point}")
            self.runner.progress.add(1)
            outcome = self.runner.run(self._folder.path, request)
            outcome.require_result()
            if outcome.summary and outcome.summary.get("ops_per_sec"):
                summaries.append(outcome.summary)
            else:
                cause = _cause_of_failure(outcome, self._folder.path / request.name)
                complain(f"the short run with {point} gave no result, see {outcome.files}:\n{cause}")
        return summaries

    def conclude(self) -> int:
        self._print_tables()
        self.report()
        rows = self._folder.rows
        has_losses = self._preset.forbids_losses and not all(map(tables.is_lossless, rows))
        return int(has_losses or any(row["verdict"] not in COUNTED for row in rows))

    def conclude_early(self, error: LaunchError | None) -> str:
        if isinstance(error, Mislabelled):
            return f"The earlier runs are kept. {self._anew()}"
        if error is None or isinstance(error, Stopped):
            self._print_tables()
        kept = f"{len(self._folder.rows)} of {self._definition.runs_total} runs are kept"
        if isinstance(error, UsageError):
            return kept if self._folder.rows else ""
        return f"{kept}; the same {installation.STUDY_NAME} command resumes the study"

    def _print_tables(self) -> None:
        rows = self._folder.rows
        lines = [*self._preset.table(self._definition, rows)] if self._preset.table else []
        lines += [line for table in self._preset.report_tables(self._definition, rows) for line in table.lines()]
        if not lines and rows:
            lines += course.points(self._definition, rows).lines()
        if lines:
            say("\n".join(("", tables.heading(rows), *lines)))
        counts = Counter(row["verdict"] for row in rows)
        say(", ".join(f"{counts[verdict]} {verdict}" for verdict in VERDICTS))
        if failed := [self._folder.path / row["files"] for row in rows if row["verdict"] == "FAILED"]:
            complain(f"the logs of the first failed run are in {failed[0]}; --retry-failed repeats the failed runs")

    def _anew(self) -> str:
        names = (f"{self._folder.path.name}-{number}" for number in count(2))
        unused = next(name for name in names if not self._folder.path.with_name(name).exists())
        return f"To measure anew, use --name {shlex.quote(unused)}"


def estimated_secs(definition: Definition, pending: Sequence[Run], earlier: Sequence[Row], pause_secs: float) -> float:
    """The seconds of the pending runs. Earlier runs show by how much these machines exceed the estimate."""
    excess = [
        row["elapsed_secs"] - of_run(definition.words(Run(row["order"], row["part"], row["point"], row["repetition"])))
        for row in earlier
        if row["verdict"] in COUNTED
    ]
    added_secs = pause_secs + (mean(excess) if excess else 0)
    return sum(max(0, of_run(definition.words(run)) + added_secs) for run in pending)


@contextmanager
def busy_loop() -> Iterator[None]:
    """Occupies one core during the block. The loop also ends if this process is killed."""
    code = f"import os\nwhile os.getppid() == {os.getpid()}: sum(range(10**6))"
    with subprocess.Popen([sys.executable, "-c", code]) as loop:
        try:
            yield
        finally:
            loop.kill()


def _cause_of_failure(outcome: Outcome, logs: Path) -> str:
    """The launcher's own messages come first, because they may show a server's log."""
    complaints = (logs / COMPLAINTS).read_text(encoding="utf-8").strip() if outcome.exit_code else ""
    causes = [complaints, outcome.reason, *(outcome.summary or {}).get("reasons", [])]
    return next(filter(None, causes), "no operation was answered")
