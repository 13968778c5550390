"""Draws SVG bar charts on linear scales, which are legible on both light and dark pages."""

import math
from collections.abc import Mapping, Sequence
from html import escape

Series = Mapping[str, Sequence[float]]
"""One value per panel, by series name. NaN or infinity marks a missing value."""

_COLOURS = ("#d82c20", "#2f6fb3", "#5a9e57")
_WIDTH, _HEIGHT = 960, 300
_TOP, _BOTTOM = 84, 30
_STYLE = "text{font:14px system-ui,sans-serif;fill:#777}.title{font-size:16px;font-weight:600}line{stroke:#888}"


def bars(title: str, panels: Sequence[str], series: Series) -> str:
    """Return an SVG chart with a bar for each of `series` in each panel.

    Every panel has its own scale, which begins at 0.
    """
    parts = [f'<text class="title" x="24" y="22">{escape(title)}</text>']
    for number, name in enumerate(series):
        parts.append(
            f'<rect x="{24 + 170 * number}" y="36" width="12" height="12" fill="{_COLOURS[number % len(_COLOURS)]}"/>'
        )
        parts.append(f'<text x="{42 + 170 * number}" y="47">{escape(name)}</text>')
    width = _WIDTH / len(panels)
    for index, name in enumerate(panels):
        parts += _panel(name, (index + 0.1) * width, 0.8 * width, [each[index] for each in series.values()])
    head = (
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {_WIDTH} '
        f'{_HEIGHT}" role="img" aria-label="{escape(title)}">'
    )
    return "\n".join([head, f"<style>{_STYLE}</style>", *parts, "</svg>", ""])


def _panel(name: str, left: float, width: float, figures: Sequence[float]) -> list[str]:
    floor, bar = _HEIGHT - _BOTTOM, width / len(figures)
    drawn = {number: figure for number, figure in enumerate(figures) if 0 < figure < math.inf}
    parts = [f'<text x="{left + width / 2:.1f}" y="{floor + 20}" text-anchor="middle">{escape(name)}</text>']
    for number, figure in drawn.items():
        x, height = left + number * bar, figure / max(drawn.values()) * (floor - _TOP)
        colour = _COLOURS[number % len(_COLOURS)]
        parts.append(
            f'<rect x="{x + 3:.1f}" y="{floor - height:.1f}" width="{bar - 6:.1f}" '
            f'height="{height:.1f}" fill="{colour}"/>'
        )
        parts.append(
            f'<text x="{x + bar / 2:.1f}" y="{floor - height - 6:.1f}" text-anchor="middle">{figure:,.0f}</text>'
        )
    return [*parts, f'<line x1="{left:.1f}" x2="{left + width:.1f}" y1="{floor}" y2="{floor}"/>']
