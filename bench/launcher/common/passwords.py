"""Pure: keeps the passwords of URLs and properties out of messages, files and command lines."""

from __future__ import annotations

import re
from collections.abc import Sequence

# A password may contain @, quotes and blanks, so it reaches to the last @ before the next URL.
_PASSWORD = re.compile(r"(://[^:/@\s]*:)(?!\d+(?:[\s,'\"]|$))(?:(?!://).)*@")
_PASSWORD_ALONE = re.compile(r"(://)[^:/\s]+@")
# A property of one of YCSB's bindings.
_PROPERTY = re.compile(r"(\w\.passw(?:or)?d=).+")


def hidden(text: str) -> str:
    """The text with *** in place of each password."""
    text = _PROPERTY.sub(r"\1***", text)
    return _PASSWORD_ALONE.sub(r"\1***@", _PASSWORD.sub(r"\1***@", text))


def passwords_to_environment(command: Sequence[str]) -> tuple[list[str], dict[str, str]]:
    """The command without its words that have passwords, and the variables that carry them: see common/cli/src/private_words.rs."""
    words = list(command)
    variables: dict[str, str] = {}
    for index, word in enumerate(command):
        if hidden(word) != word:
            variables[f"BATCHKV_PRIVATE_{index}"] = word
            words[index] = f"$BATCHKV_PRIVATE_{index}"
    return words, variables
