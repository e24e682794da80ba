import functools

import numpy as np
from numpy.random import rand
from pools import make_pool

# %%
WEIGHTS = np.arange(20_000.0)
generator = np.random.default_rng()


def scale(bound, first, second, factor):
    bound *= factor
    first += 1
    return (bound @ WEIGHTS, second[0], first is second), (rand(), generator.random())


# %%
if __name__ == "__main__":
    shared = np.zeros(20_000)
    frozen = np.zeros(20_000)
    frozen.flags.writeable = False
    with make_pool() as pool:
        function = functools.partial(scale, np.ones(20_000))
        results, draws = zip(*pool.map(function, [shared, shared, frozen], [shared, shared.copy(), shared], [2, 2, 3]))
    print(results, [len(set(column)) for column in zip(*draws)])
