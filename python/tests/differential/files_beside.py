import os
from pathlib import Path

from library import tools
from pools import make_pool

# %%
HERE = Path(globals().get("__file__", "notebook")).resolve().parent
DATA = os.path.join(HERE, "data")


def read(path):
    script = Path(__file__ if "__file__" in globals() else "notebook")
    beside = (script.parent / "data/a.txt").read_text()
    return path.read_text(), beside, sorted(os.listdir(DATA)), len(list(HERE.glob("data/*.txt"))), tools.read_data("b.txt")


# %%
if __name__ == "__main__":
    with make_pool() as pool:
        print(list(pool.map(read, sorted(HERE.glob("data/*.txt")))))
