import glob
from pathlib import Path

from pools import make_pool


# %%
def read(name):
    with open(f"data/{name}") as file:
        return file.read(), sorted(glob.glob("data/*")), Path("data/missing").exists()


# %%
if __name__ == "__main__":
    with make_pool() as pool:
        print(list(pool.map(read, ["a.txt", "b.txt"])))
