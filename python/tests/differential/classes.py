import abc
from dataclasses import dataclass

from pools import make_pool

# %%
class Shape(abc.ABC):
    sides = 0

    @abc.abstractmethod
    def area(self): ...

    @property
    def label(self):
        return f"{type(self).__name__} with {self.sides} sides"

    @classmethod
    def unit(cls):
        return cls(1)

    @staticmethod
    def double(number):
        return 2 * number


class Square(Shape):
    sides = 4

    def __init__(self, width):
        super().__init__()
        self.width = width

    def area(self):
        return self.width**2


class Slotted:
    __slots__ = ("x",)


@dataclass
class Canvas:
    class Layer:
        pass


# %%
def grow(shape):
    assert isinstance(shape, Shape) and type(shape) is Square
    return Square(shape.width + Square.unit().area())


def rules(_):
    try:
        Shape()
    except TypeError:
        return hasattr(Slotted(), "__dict__"), Canvas.Layer(), Square, grow


# %%
if __name__ == "__main__":
    with make_pool() as pool:
        print([(type(shape) is Square, shape.area(), shape.label) for shape in pool.map(grow, map(Square, range(3)))])
        has_dict, layer, cls, function = pool.submit(rules, 0).result()
        print(has_dict, type(layer) is Canvas.Layer, cls is Square, function is grow)
        print(pool.submit(Shape.double, 4).result())
