from pools import make_pool


# %%
def change(table, other, row, text):
    table[0].append("changed")
    return len(table[0]), len(other[0]), len(row), len(text)


# %%
if __name__ == "__main__":
    table = [[number] for number in range(20_000)]
    equal = [[number] for number in range(20_000)]
    with make_pool() as pool:
        print(list(pool.map(change, [table] * 4, [table, equal, equal, table], [[], [], table[0], []], ["x" * 100_000] * 4)))
