import xml.dom.minidom

import library.tools
from library.tools import Vector
from pools import make_pool


# %%
class Labelled(Vector):
    label = "mine"


def measure(vector):
    tag = xml.dom.minidom.parseString("<a/>").documentElement.tagName
    return Labelled(library.tools.length(vector), 0), tag


# %%
if __name__ == "__main__":
    with make_pool() as pool:
        print([(vector.x, vector.label, tag) for vector, tag in pool.map(measure, [Vector(3, 4), Labelled(6, 8)])])
        print(pool.submit(library.tools.length, Vector(5, 12)).result())
