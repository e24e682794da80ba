import functools

from pools import make_pool


# %%
@functools.cache
def load_model():
    return {"weight": 3}


@functools.lru_cache(maxsize=50)
def fibonacci(number):
    return number if number < 2 else fibonacci(number - 1) + fibonacci(number - 2)


class Table:
    @functools.cached_property
    def rows(self):
        return [1, 2]


# %%
def predict(number):
    table = Table()
    is_cached = load_model() is load_model() and table.rows is table.rows
    return load_model()["weight"] * fibonacci(number), is_cached, fibonacci.cache_info().maxsize


# %%
if __name__ == "__main__":
    with make_pool() as pool:
        print(list(pool.map(predict, [10, 60, 80])), pool.submit(fibonacci, 90).result())
