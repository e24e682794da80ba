from library.tools import NOTHING, is_nothing
from pools import make_pool

# %%
MISSING = object()
weights = [1]
alias = weights
settings = {"weights": weights}


class Model:
    def __init__(self):
        self.parameters = [0]


class Optimizer:
    def __init__(self, parameters):
        self.parameters = parameters


class Node:
    pass


model = Model()
optimizer = Optimizer(model.parameters)
parent = Node()
child = Node()
parent.child = child
child.parent = parent


# %%
def check(_, default=MISSING):
    return (
        default is MISSING,
        alias is weights is settings["weights"],
        optimizer.parameters is model.parameters,
        parent.child is child and child.parent is parent,
        is_nothing(NOTHING),
    )


# %%
if __name__ == "__main__":
    with make_pool() as pool:
        print(list(pool.map(check, range(4))))
