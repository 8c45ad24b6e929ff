"""Pure: keeps the passwords of URLs and properties out of messages and files."""

from __future__ import annotations

import re

# A password may contain @, quotes and blanks, so it reaches to the last @ before the next URL.
_PASSWORD = re.compile(r"(://[^:/@\s]*:)(?!\d+(?:[\s,'\"]|$))(?:(?!://).)*@")
_PASSWORD_ALONE = re.compile(r"(://)[^:/\s]+@")
# A property of one of YCSB's bindings.
_PROPERTY = re.compile(r"(\w\.passw(?:or)?d=).+")


def hidden(text: str) -> str:
    """The text with *** in place of each password."""
    text = _PROPERTY.sub(r"\1***", text)
    return _PASSWORD_ALONE.sub(r"\1***@", _PASSWORD.sub(r"\1***@", text))
