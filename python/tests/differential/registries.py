from pools import make_pool

# %%
HANDLERS = {}


def handler(function):
    HANDLERS[function.__name__] = function
    return function


@handler
def negate(number):
    return -number


class Counted(type):
    made = []

    def __new__(cls, name, bases, namespace, **options):
        cls.made.append(name)
        return super().__new__(cls, name, bases, namespace, **options)


class Plugin(metaclass=Counted):
    by_name = {}

    def __init_subclass__(cls, *, verb):
        cls.by_name[verb] = cls


class Reader(Plugin, verb="read"):
    pass


class Base:
    pass


class Unnamed(Base):
    pass


class Another(Base):
    pass


THRESHOLD = 5


# %%
def look_up(number):
    return (
        HANDLERS["negate"](number),
        HANDLERS["negate"] is negate,
        Plugin.by_name == {"read": Reader},
        Counted.made,
        [cls.__name__ for cls in Base.__subclasses__()],
        globals().get("THRESHOLD", 0),
    )


# %%
if __name__ == "__main__":
    with make_pool() as pool:
        print(list(pool.map(look_up, range(3))))
