"""Reads text files: UTF-8 with or without its byte order mark, or UTF-16 with its mark. Lines may end as on any system."""

from __future__ import annotations

import codecs
import re
from pathlib import Path

NOT_TEXT = "it is neither UTF-8 nor UTF-16 with a byte order mark: save it as UTF-8"
# The end-of-file mark that `copy` on Windows appends, and Unicode's line ends. Parsers take none of them for the end of a line,
# so a comment before one would silently hide the rest of the file.
INVISIBLE_SEPARATOR = re.compile("[\x1a\x85\u2028\u2029]")


def read(path: Path) -> str:
    """The file's text, with lines that end with a line feed; raises OSError, or ValueError if it is not text."""
    try:
        return _decode(path.read_bytes(), errors="strict")
    except UnicodeDecodeError:
        raise ValueError(NOT_TEXT) from None


def read_lossy(path: Path) -> str:
    """As `read`, for formats that ignore all but ASCII: bytes of other encodings, such as Latin-1, become U+FFFD."""
    # Files that `cat` has joined keep their marks, and a mark would become part of the following key.
    return _decode(path.read_bytes(), errors="replace").replace("\ufeff", "")


def _decode(content: bytes, errors: str) -> str:
    is_utf_16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    text = content.decode("utf-16" if is_utf_16 else "utf-8-sig", errors)
    # ASCII text in UTF-16 without a mark is also valid UTF-8, with a zero beside each character.
    if "\0" in text:
        raise ValueError(NOT_TEXT)
    text = text.replace("\r\n", "\n").replace("\r", "\n")
    if found := INVISIBLE_SEPARATOR.search(text):
        line = text.count("\n", 0, found.start()) + 1
        raise ValueError(f"line {line} has the invisible character U+{ord(found[0]):04X}: replace it by an ordinary line end")
    return text
