import functools

from pools import make_pool


# %%
def append(items, item):
    items.append(item)
    return list(items)


# %%
if __name__ == "__main__":
    with make_pool() as pool:
        print(list(pool.map(functools.partial(append, []), "abcd", chunksize=2)))
