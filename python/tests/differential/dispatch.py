import functools

from pools import make_pool


# %%
class Circle:
    pass


@functools.singledispatch
def describe(value):
    return "something"


@describe.register
def _(value: int):
    return "a number"


@describe.register(Circle)
def _(value):
    return "a circle"


class Formatter:
    @functools.singledispatchmethod
    def format(self, value):
        return describe(value)

    @format.register
    def _(self, value: str):
        return value.upper()


def show(value):
    return Formatter().format(value)


# %%
if __name__ == "__main__":
    values = [1, "text", Circle(), True]
    print(describe(1), Formatter().format("a"))
    with make_pool() as pool:
        print(list(pool.map(describe, values)), list(pool.map(show, values)))
