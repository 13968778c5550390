"""Draw docs/demo.svg, the picture in the README: `python -m docs.drawing.picture` runs the demo and draws its output.

The picture loads no fonts, so it needs no network.
"""

import os
import re
import subprocess
import sys
from io import StringIO
from pathlib import Path

from rich._export_format import CONSOLE_SVG_FORMAT
from rich.console import Console
from rich.terminal_theme import MONOKAI
from rich.text import Text

PICTURE = Path(__file__).resolve().parent.parent / "demo.svg"
_COLUMNS = 92
CHAPTERS = range(2, 5)
"""The numbers of the chapters that the picture shows: publish, handle, and kill."""


def main() -> None:
    """Run the demo, and draw it."""
    environment = os.environ | {"FORCE_COLOR": "1", "TERM": "xterm-256color", "COLUMNS": str(_COLUMNS)}
    demo = subprocess.run(
        [sys.executable, "-m", "redpaxos", "demo", "--actors"],
        env=environment,
        capture_output=True,
        text=True,
        check=True,
    )
    PICTURE.write_text(draw(demo.stdout), encoding="utf-8")


def draw(printed: str) -> str:
    """Return the CHAPTERS of the demo's output as SVG."""
    paragraphs = printed.strip("\n").split("\n\n")  # The title comes first, and then each chapter.
    shown = "\n\n".join(paragraphs[number] for number in CHAPTERS)
    console = Console(record=True, width=_COLUMNS, file=StringIO(), force_terminal=True, highlight=False)
    console.print(Text.from_ansi(shown))
    template = re.sub(r"@font-face \{\{.*?\}\}", "", CONSOLE_SVG_FORMAT, flags=re.DOTALL)
    return console.export_svg(title="redpaxos demo --actors", theme=MONOKAI, code_format=template, unique_id="demo")


if __name__ == "__main__":
    main()
