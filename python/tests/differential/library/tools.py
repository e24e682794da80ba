import functools
import math
from pathlib import Path

NOTHING = object()
TABLE = {}
calls = 0


class Vector:
    def __init__(self, x, y):
        self.x = x
        self.y = y


def length(vector):
    return math.hypot(vector.x, vector.y)


def counted(function):
    @functools.wraps(function)
    def wrapper(*args):
        global calls
        calls += 1
        return function(*args)

    return wrapper


def is_nothing(value):
    return value is NOTHING


def fill_table():
    TABLE["filled"] = True


def read_data(name):
    return (Path(__file__).parents[1] / "data" / name).read_text()
