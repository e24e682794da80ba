"""Paired statistics, and the table that shows them."""
import math
import statistics
from dataclasses import asdict, dataclass


@dataclass(frozen=True)
class Figure:
    """Something that each run of a part measures."""

    name: str
    unit: str
    # Whether a higher value can fail the comparison.
    is_judged: bool = False


Run = dict[Figure, float]


@dataclass(frozen=True)
class Pair:
    release: Run
    build: Run


@dataclass(frozen=True)
class Ratio:
    """Of this build's value to the release's, over all pairs."""

    median: float
    least: float
    most: float


@dataclass(frozen=True)
class Row:
    part: str
    figure: Figure
    # One value per pair.
    release: list[float]
    build: list[float]

    def ratio(self) -> Ratio | None:
        """None unless all values are positive. In a tiny run, memory may not grow."""
        if min(self.release + self.build) <= 0:
            return None
        ratios = [build / release for release, build in zip(self.release, self.build, strict=True)]
        return Ratio(statistics.median(ratios), min(ratios), max(ratios))

    def is_worse(self, threshold: float) -> bool:
        """Both conditions are needed, so that neither one disturbed pair nor a small steady difference fails the comparison."""
        ratio = self.ratio()
        return self.figure.is_judged and ratio is not None and ratio.median > threshold and ratio.least > 1

    def as_json(self) -> dict[str, object]:
        ratio = self.ratio()
        return {
            "part": self.part,
            "figure": self.figure.name,
            "unit": self.figure.unit,
            "release": self.release,
            "build": self.build,
            "ratio": asdict(ratio) if ratio else None,
        }


def rows_of(part: str, pairs: list[Pair]) -> list[Row]:
    return [
        Row(part, figure, [pair.release[figure] for pair in pairs], [pair.build[figure] for pair in pairs])
        for figure in pairs[0].build
    ]


def number(value: float) -> str:
    """Keeps three significant digits of a fraction, and all digits before the decimal point."""
    decimals = max(0, 2 - math.floor(math.log10(abs(value)))) if value % 1 else 0
    return f"{value:,.{decimals}f}"


def table(rows: list[Row], release_name: str) -> str:
    """Returns Markdown, with columns that are also aligned in a terminal."""
    lines = [["Part", "Figure", release_name, "This build", "Ratio (range)"]]
    for row in rows:
        medians = [f"{number(statistics.median(values))} {row.figure.unit}".strip() for values in (row.release, row.build)]
        ratio = row.ratio()
        spread = f"{ratio.median:.2f} ({ratio.least:.2f}–{ratio.most:.2f})" if ratio else "none"
        lines.append([row.part, row.figure.name, *medians, spread])
    widths = [max(map(len, column)) for column in zip(*lines)]
    lines.insert(1, ["-" * width for width in widths])
    return "\n".join(f"| {' | '.join(map(str.ljust, line, widths))} |" for line in lines)
