"""Draws all series of a run on one page, as SVG."""

from verdict import Measure, Series, judged_parts

WIDTH, LEFT, PLOT_WIDTH, PLOT_HEIGHT, PANEL_HEIGHT, TOP = 900, 60, 720, 110, 165, 60
COLORS = ("#0072b2", "#d55e00", "#009e73", "#cc79a7", "#555555")


def text(x: float, y: float, content: str, attributes: str = "") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" {attributes}>{content}</text>'


def draw_panel(measure: Measure, lines: dict[str, Series], faults: list[float], duration: float) -> list[str]:
    def x(time: float) -> float:
        return LEFT + PLOT_WIDTH * min(time / duration, 1)

    # The highest twentieth is cut off, because the peaks of failovers would flatten all other values.
    highest = max((sorted(value for _, value in series)[len(series) * 19 // 20] for series in lines.values() if series), default=0)
    top = highest * 1.25 or 1
    judged = x(judged_parts(duration)[0][0])
    parts = [
        text(LEFT, -8, f"{measure.name} ({measure.unit})", 'font-weight="bold"'),
        f'<rect x="{judged:.0f}" width="{x(duration) - judged:.0f}" height="{PLOT_HEIGHT}" fill="#eee"/>',
        f'<path d="M{LEFT} 0V{PLOT_HEIGHT}H{x(duration):.0f}" fill="none" stroke="black"/>',
        *(f'<path d="M{x(time):.0f} 0V{PLOT_HEIGHT}" stroke="#aaa" stroke-dasharray="2 3"/>' for time in faults),
        *(text(LEFT - 6, PLOT_HEIGHT * (1 - share) + 4, f"{top * share:.0f}", 'text-anchor="end"') for share in (0, 0.5, 1)),
        *(text(x(duration * step / 6), PLOT_HEIGHT + 16, f"{duration * step / 360:.3g}", 'text-anchor="middle"') for step in range(7)),
    ]
    # A node has the same color in each panel.
    for number, (name, series) in enumerate(sorted(lines.items(), key=lambda line: not line[0].startswith("node"))):
        points = " ".join(f"{x(time):.1f},{PLOT_HEIGHT * (1 - min(value / top, 1)):.1f}" for time, value in series)
        parts.append(f'<polyline points="{points}" fill="none" stroke="{COLORS[number]}"/>')
        parts.append(text(x(duration) + 12, 12 + 16 * number, name, f'fill="{COLORS[number]}"'))
    return parts


def draw(title: str, samples: dict[Measure, dict[str, Series]], faults: list[float], duration: float) -> str:
    height = TOP + PANEL_HEIGHT * len(samples)
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" font-family="sans-serif" font-size="12">',
        '<rect width="100%" height="100%" fill="white"/>',
        text(LEFT, 20, title, 'font-size="15"'),
        text(LEFT, 38, "Time is in minutes. Dotted lines are faults. The verdict is about the grey part."),
    ]
    for number, (measure, lines) in enumerate(samples.items()):
        parts += [f'<g transform="translate(0 {TOP + 15 + PANEL_HEIGHT * number})">', *draw_panel(measure, lines, faults, duration), "</g>"]
    return "\n".join([*parts, "</svg>\n"])
