import multiprocessing
from dataclasses import dataclass

from pools import make_pool


# %%
@dataclass
class Box:
    value: int


FACTOR = 3


def scale(box):
    return Box(box.value * FACTOR)


def fan_out(method):
    with multiprocessing.get_context(method).Pool(1) as inner:
        return inner.map(scale, [Box(1), Box(2)])


# %%
if __name__ == "__main__":
    with make_pool() as pool:
        print([boxes == [Box(3), Box(6)] for boxes in pool.map(fan_out, ["fork", "spawn"])])
