import math

from pools import make_pool


# %%
class Circle:
    def __init__(self, radius):
        self.radius = radius
        self.area = area_of(radius)

    def __getstate__(self):
        return {"radius": self.radius}

    def __setstate__(self, state):
        self.__init__(state["radius"])

    def __hash__(self):
        return hash(self.radius)

    def __eq__(self, other):
        return self.radius == other.radius

    def is_unit(self):
        return self == UNIT


def area_of(radius):
    return round(math.pi * radius**2, 2)


UNIT = Circle(1)
NAMES = {UNIT: "unit"}
Circle.LARGEST = Circle(9)


# %%
def classify(circle):
    return circle.area, circle.is_unit(), NAMES.get(circle), UNIT.area, Circle.LARGEST.area


# %%
if __name__ == "__main__":
    with make_pool() as pool:
        print(list(pool.map(classify, [Circle(1), Circle(2), Circle(1)])))
