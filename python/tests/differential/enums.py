import enum

from pools import make_pool


# %%
class Status(enum.Enum):
    OK = 1
    FAILED = 2
    FINE = 1

    @classmethod
    def _missing_(cls, value):
        return cls.FAILED


class Planet(enum.Enum):
    EARTH = (5.9, 6.3)
    MARS = (0.6, 3.3)

    def __init__(self, mass, radius):
        self.mass = mass
        self.radius = radius

    @property
    def density(self):
        return round(self.mass / self.radius**3, 4)


class Mode(enum.IntFlag):
    READ = 1
    WRITE = 2


class Color(str, enum.Enum):
    RED = "red"


class Coin(int, enum.Enum):
    def __new__(cls, cents, nickname):
        member = int.__new__(cls, cents)
        member._value_ = cents
        member.nickname = nickname
        return member

    TEN = (10, "dime")


# %%
def inspect(planet):
    facts = planet.density, Status.FINE.name, Status(7), list(Status), Color.RED.upper(), Coin(10).nickname, Coin.TEN + 1
    return planet, Status.OK, Mode.READ | Mode.WRITE, facts


# %%
if __name__ == "__main__":
    with make_pool() as pool:
        for planet, status, mode, facts in pool.map(inspect, Planet):
            print(planet, planet in list(Planet), status is Status.OK, Mode.WRITE in mode, facts)
