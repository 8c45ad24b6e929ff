"""Pure: the bash scripts that run on a node, passed to `bash -s` on its standard input.

Each script is one function and a last line that calls it. So bash has read the whole script before it executes
anything, and the script itself can read the rest of standard input.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Sequence

from bench.launcher.common.passwords import passwords_to_environment
from bench.launcher.programs.queries import FAILURE_VARIABLE

# With this variable, each of several clients appends a histogram to the line of each second.
HISTOGRAMS_VARIABLE = "BATCHKV_PRINT_HISTOGRAMS"
# A restarted server continues the clock of its predecessor by the file in this variable: see common/telemetry/src/steady_clock.rs.
CLOCK_VARIABLE = "BATCHKV_CLOCK_FILE"
# Output before this line comes from login scripts, which may not end their last line.
BEGIN = "batchkv-begins"
# Empty lines for login scripts that ask the user for input.
ENTERS = "\n" * 8
# Marks the lines that are answers.
ANSWER = "batchkv-answer"
# A program's output follows this line.
OUTPUT = f"{ANSWER} output"
# The bytes of an archive follow this line, up to the end.
ARCHIVE = f"{ANSWER} archive"
# Ends the line that reports a program as suspended by SIGSTOP.
SUSPENDED = f"{ANSWER} suspended"
# From `batchkv-client run-store`: ends the line that reports another store as ready, and begins a message about that store.
STORE_READY = f"{ANSWER} ready"
STORE_NOTICE = "batchkv notice: "
# The runner's last message begins with these words if the store's disk is full.
STORE_DISK_FULL = "the disk is full"
# In place of a signal: makes it fail if its store no longer answers.
STORE_CHECK = "CHECK"
BOOT_ID = "/proc/sys/kernel/random/boot_id"
# Starts a line for `keep` with a command that is executed at the end.
AT_END = "at-end "
# How long SIGSTOP may take: a thread stops only after its current fsync.
SUSPEND_SECS = 10
# How long a program may take to end after SIGTERM, before SIGKILL. The waits in bench/driver/src/run/interruption.rs must be shorter.
KILL_AFTER_SECS = 15
# A port that is silent for this long counts as free. WSL2's mirrored network and some firewalls never refuse a connection.
PORT_CHECK_SECS = 1
# The interval at which a node tests a study's connection.
HEARTBEAT_SECS = 1
# The exit code of `timeout` at its limit.
TIMED_OUT = 124
# bash's exit code for a file that it may not execute.
NOT_EXECUTABLE = 126


def _script(body: str) -> str:
    return f"{ENTERS}main() {{\n  printf '\\n{BEGIN}\\n'\n{body}\n}}\nmain; exit\n"


def run_program(command: tuple[str, ...], directory: str, clock_file: str) -> str:
    """Runs a command and ends it when standard input ends, so that it cannot outlive the launcher.

    Each line of standard input names a signal to send to the command. After STOP, the script prints SUSPENDED once the
    kernel shows the command as stopped.
    """
    words, private_variables = passwords_to_environment(command)
    variables = {HISTOGRAMS_VARIABLE: "1", FAILURE_VARIABLE: "1", CLOCK_VARIABLE: clock_file} | private_variables
    assignments = " ".join(f"{name}={shlex.quote(value)}" for name, value in variables.items())
    return _script(f"""\
  exec 3<&0
  cd {shlex.quote(directory)} || exit 1
  {assignments} {shlex.join(words)} </dev/null 3<&- &
  program=$!
  (
    while read -r signal <&3; do
      kill -s "$signal" "$program" && [ "$signal" = STOP ] || continue
      for ((look = 0; look < {SUSPEND_SECS * 100}; look++)); do
        state=$(cat "/proc/$program/stat") || break
        case ${{state##*) }} in [Tt]*) echo {SUSPENDED} >&4; break ;; esac
        sleep 0.01
      done
    done
    exec 4>&-
    kill -TERM "$program"
    kill -CONT "$program"
    for _ in $(seq {KILL_AFTER_SECS * 10}); do
      kill -0 "$program" || exit
      sleep 0.1
    done
    kill -KILL "$program"
  ) 4>&1 >/dev/null 2>&1 &
  watcher=$!
  wait "$program"
  code=$?
  kill "$watcher"
  exit "$code\"""")


def run_store(command: tuple[str, ...], directory: str, clock_file: str) -> str:
    """As `run_program`, for `batchkv-client run-store`, which reads standard input itself."""
    assignments = f"{FAILURE_VARIABLE}=1 {CLOCK_VARIABLE}={shlex.quote(clock_file)}"
    return _script(f"  cd {shlex.quote(directory)} && {assignments} exec {shlex.join(command)} 2>&1")


def unpack_store(directory: str) -> str:
    """Creates a directory with an empty `data`, and with the archive of the input in `files`."""
    quoted = shlex.quote(directory)
    return _script(f"  mkdir -m 700 {quoted} && cd {quoted} && mkdir data files && tar -C files --no-same-owner -xmf -")


def await_end_of_input() -> str:
    """Keeps a connection open for as long as the launcher holds its input.

    It prints an empty line as a heartbeat. After a reboot of the launcher's machine, that write gets a TCP reset, and sshd ends
    all sessions of the connection. Otherwise a silent program would keep its port, and a cut link would stay cut, for hours.
    """
    # The exit code of `read` is above 128 after its timeout.
    return _script(f"  while read -r -t {HEARTBEAT_SECS} || [ $? -gt 128 ]; do echo; done")


# Executes a command as root. Emulab's sudo keeps the user's PATH, which may lack the directories of iptables and tc.
_AS_ROOT = 'as_root() { local PATH=$PATH:/usr/sbin:/sbin; if [ "$(id -u)" = 0 ]; then "$@"; else sudo -n "$@"; fi; }'


def keep(undo: Iterable[tuple[str, ...]]) -> str:
    """Executes each line of standard input as root, and answers with its exit code and output. When the input ends,
    it executes the lines marked with AT_END, the last one first, and then the commands of `undo`. It ignores their errors.
    """
    undone = "\n".join(f"    as_root {shlex.join(command)}" for command in undo)
    return _script(f"""\
  trap '' HUP INT TERM PIPE
  {_AS_ROOT}
  at_end=
  while read -r line; do
    case $line in '{AT_END}'*) at_end="as_root ${{line#'{AT_END}'}}; $at_end"; continue ;; esac
    said=$(eval "as_root $line" 2>&1 </dev/null)
    printf '\\n{ANSWER} %s %s\\n' "$?" "${{said//$'\\n'/ }}"
  done
  {{
    eval "$at_end"
{undone}
  }} >/dev/null 2>&1""")


def check_network() -> str:
    """Fails if this user cannot change the node's network rules."""
    return _script(f"  {_AS_ROOT}\n  {{ as_root iptables -S OUTPUT && as_root tc qdisc show && as_root ss -ltn; }} >/dev/null")


def preflight(address_name: str, binaries: list[str]) -> str:
    """Answers with the node's system, data address, hardware, and the hashes of the files at `binaries`."""
    name, paths = shlex.quote(address_name), shlex.join(binaries)
    return _script(f"""\
  answer() {{ printf '\\n{ANSWER} %s %s\\n' "$1" "$2"; }}
  answer system "$(uname -sm)"
  found=$(getent ahostsv4 {name} || getent ahosts {name})
  answer address "${{found%%[[:space:]]*}}"
  answer boot "$(cat {BOOT_ID} 2>/dev/null)"
  answer memory "$(grep MemTotal /proc/meminfo)"
  read -r _ link _ < <(PATH=$PATH:/usr/sbin:/sbin ip -o address show to "${{found%%[[:space:]]*}}" 2>/dev/null)
  answer megabits "$(cd "/sys/class/net/$link" 2>/dev/null && [ -n "$(ls -d device lower_*/device 2>/dev/null)" ] && cat speed 2>/dev/null)"
  answer shaping "$(for kind in qdisc class; do PATH=$PATH:/usr/sbin:/sbin tc $kind show dev "$link"; done 2>/dev/null | tr '\\n' ' ')"
  sums=
  for path in {paths}; do
    sum=$(sha256sum "$path" 2>/dev/null)
    sums="$sums ${{sum%% *}}"
  done
  answer sha256 "${{sums# }}\"""")


def make_scratch(scratch: str, receive: list[tuple[str, int]]) -> str:
    """Creates a node's own directory; reads the program for each of `receive` (name, bytes) from the input."""
    quoted = shlex.quote(scratch)
    body = f"  mkdir -m 700 {quoted} && mkdir {quoted}/bin {quoted}/results || exit"
    for name, size_bytes in receive:
        target = shlex.quote(f"{scratch}/bin/{name}")
        body += f"\n  head -c {size_bytes} >{target} && chmod 755 {target} || exit"
    return _script(body)


def make_secrets(directory: str, receive: list[tuple[str, int]]) -> str:
    """Creates a directory that only this user can read; reads the file for each of `receive` (name, bytes) from the
    input.
    """
    quoted = shlex.quote(directory)
    body = f"  umask 077 && mkdir {quoted} || exit"
    for name, size_bytes in receive:
        body += f"\n  head -c {size_bytes} >{shlex.quote(f'{directory}/{name}')} || exit"
    return _script(body)


def make_directory(directory: str) -> str:
    return _script(f"  mkdir -m 700 {shlex.quote(directory)}")


def send_directory(directory: str) -> str:
    """Sends the content of a directory as an archive, with the targets of links in their place."""
    return _script(f"  cd {shlex.quote(directory)} && find . -mindepth 1 -maxdepth 1 -print0 | tar -chf - --null -T -")


def remove_scratch(scratch: str) -> str:
    return _script(f"  rm -rf -- {shlex.quote(scratch)}")


def check_program(binary: str) -> str:
    """Fails if the program cannot run at all: another C library, a /tmp mounted without execution."""
    return _script(f"  {shlex.quote(binary)} --help >/dev/null")


def ask_programs(commands: Sequence[tuple[str, ...]]) -> str:
    """Answers with the output of each command after a line OUTPUT; stops at the first command that fails."""
    asked = (
        f"  printf '\\n{OUTPUT}\\n'\n  {shlex.join(command)} </dev/null || exit"
        for command in commands
    )
    return _script("\n".join(asked))


def parse_output(sent: bytes) -> list[str]:
    """The output of each command of `ask_programs`."""
    return sent.decode(errors="replace").split(f"\n{OUTPUT}\n")[1:]


def free_port(address: str, ports: list[int]) -> str:
    """Answers with the first of `ports` that nothing listens on at `address`, if there is one."""
    candidates = " ".join(str(port) for port in ports)
    return _script(f"""\
  for port in {candidates}; do
    said=$(BASH_ENV= timeout {PORT_CHECK_SECS} bash --norc -c "exec 3<>/dev/tcp/{address}/$port" </dev/null 2>&1)
    case $? in
      0) ;;
      1 | {TIMED_OUT}) printf '\\n{ANSWER} port %s\\n' "$port"; exit 0 ;;
      *) echo "cannot check port $port: $said" >&2; exit 1 ;;
    esac
  done""")


def send_results(scratch: str) -> str:
    """Answers with the hash of each result file, then sends all of them as an archive."""
    return _script(f"""\
  cd {shlex.quote(scratch)}/results || exit
  sums=$(find . -type f -exec sha256sum {{}} +) || exit
  printf '\\n'
  while read -r sum name; do
    [ -z "$name" ] || printf '{ANSWER} %s %s\\n' "$name" "$sum"
  done <<<"$sums"
  printf '{ARCHIVE}\\n'
  tar -cf - .""")


def parse_results(sent: bytes) -> tuple[dict[str, str], bytes]:
    """Splits the output of `send_results` into the SHA-256 of each file by its name, and the archive."""
    head, _, archive = sent.partition(f"\n{ARCHIVE}\n".encode())
    # A name may have spaces.
    return dict(re.findall(rf"^{re.escape(ANSWER)} (.+) (\S+)$", head.decode(errors="replace"), re.MULTILINE)), archive


def answers(output: str) -> dict[str, str]:
    """The answers in a script's output."""
    words = (line.split(maxsplit=2) for line in output.splitlines())
    return {
        word[1]: word[2] if len(word) > 2 else ""
        for word in words
        if len(word) > 1 and word[0] == ANSWER
    }
