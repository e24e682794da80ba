import functools

from pools import make_pool


# %%
def score(data, scale):
    data[0] *= scale
    return data[0]


class Counter:
    def __init__(self):
        self.total = 0

    def add(self, number):
        self.total += number
        return self.total

    __call__ = add


# %%
if __name__ == "__main__":
    with make_pool() as pool:
        for function in (functools.partial(score, [1]), Counter().add, Counter()):
            print(list(pool.map(function, [2] * 4)))
