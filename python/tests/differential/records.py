import collections
import dataclasses
import pickle
import typing

from pools import make_pool

# %%
T = typing.TypeVar("T")
UserId = typing.NewType("UserId", int)
Pair = collections.namedtuple("Pair", "left right")


@dataclasses.dataclass(frozen=True, slots=True, order=True)
class Point:
    x: int
    y: int = 0


@dataclasses.dataclass
class Route(typing.Generic[T]):
    name: T
    stops: list[Point] = dataclasses.field(default_factory=list)
    start: typing.ClassVar[Point] = Point(9, 9)


class Score(typing.NamedTuple):
    user: UserId
    points: float = 0.5


class Row(typing.TypedDict):
    size: int


@typing.runtime_checkable
class Named(typing.Protocol):
    name: str


# %%
def plan(point: Point) -> Route[str]:
    route = Route[str]("a")
    route.stops += [dataclasses.replace(point, y=1), Route.start]
    required = [field.name for field in dataclasses.fields(Point) if field.default is dataclasses.MISSING]
    return route, dataclasses.asdict(route), required, Score(UserId(1)), Pair(1, 2), Row(size=3), isinstance(route, Named)


# %%
if __name__ == "__main__":
    with make_pool() as pool:
        results = list(pool.map(plan, [Point(1), Point(2), Point(3)]))
    print(results, results[0][0] == Route("a", [Point(1, 1), Point(9, 9)]), pickle.loads(pickle.dumps(results)) == results)
