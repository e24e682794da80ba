import contextlib
import functools

from library import tools
from pools import make_pool


# %%
def scaled(factor):
    def decorate(function):
        @functools.wraps(function)
        def wrapper(*args):
            return factor * function(*args)

        return wrapper

    return decorate


@contextlib.contextmanager
def doubled(number):
    yield 2 * number


@tools.counted
def traced(number):
    return number + OFFSET


OFFSET = 100


# %%
@scaled(3)
def compute(number):
    before = tools.calls
    with doubled(traced(number)) as result:
        return result + tools.calls - before


# %%
if __name__ == "__main__":
    with make_pool() as pool:
        print(list(pool.map(compute, range(3))), pool.submit(traced, 1).result())
