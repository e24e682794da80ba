import random
from random import random as fraction
from random import uniform

from pools import make_pool

# %%
generator = random.Random()


def draw(_):
    return uniform(0, 1), fraction(), random.random(), generator.random()


def seeded(seed):
    random.seed(seed)
    return uniform(0, 1), random.Random(seed).random()


# %%
if __name__ == "__main__":
    with make_pool() as pool:
        print([len(set(column)) for column in zip(*pool.map(draw, range(4)))])
        print(list(pool.map(seeded, range(3))))
