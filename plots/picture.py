"""Makes a small picture for the documents: `python -m plots.picture SOURCE TARGET.png WIDTH`.

The source is a chart's PNG file, or a report's HTML file, of which Chromium photographs the top.
"""

from __future__ import annotations

import itertools
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from PIL import Image

COLOURS = 256
BROWSER_HEIGHT_PIXELS = 1000
MARGIN_PIXELS = 12


def write_small(source: Path, target: Path, width_pixels: int) -> None:
    picture = _top_of_report(source, width_pixels) if source.suffix == ".html" else Image.open(source).convert("RGB")
    picture.thumbnail((width_pixels, picture.height), Image.Resampling.LANCZOS)
    picture.quantize(COLOURS, Image.Quantize.MEDIANCUT, dither=Image.Dither.NONE).save(target, optimize=True)


def _top_of_report(report: Path, width_pixels: int) -> Image.Image:
    """The page down to the end of its tallest block, which has the results and the first chart."""
    with tempfile.TemporaryDirectory() as home:
        flags = ["--headless", "--hide-scrollbars", "--log-level=3", f"--screenshot={home}/page.png"]
        flags.append(f"--window-size={width_pixels},{BROWSER_HEIGHT_PIXELS}")
        if os.geteuid() == 0:
            flags.append("--no-sandbox")  # Chromium refuses to run as root without it.
        subprocess.run(["chromium", *flags, report.resolve().as_uri()], env=os.environ | {"HOME": home}, check=True)
        page = Image.open(f"{home}/page.png").convert("RGB")

    def is_blank(row: int) -> bool:
        return page.crop((0, row, page.width, row + 1)).getcolors(1) is not None

    blocks = [list(rows) for blank, rows in itertools.groupby(range(page.height), is_blank) if not blank]
    return page.crop((0, 0, page.width, max(blocks, key=len)[-1] + MARGIN_PIXELS))


if __name__ == "__main__":
    write_small(Path(sys.argv[1]), Path(sys.argv[2]), int(sys.argv[3]))
