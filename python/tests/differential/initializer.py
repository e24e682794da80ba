import functools

from library.tools import TABLE, fill_table
from pools import make_pool


# %%
class Model:
    instances = 0

    def __init__(self, weight):
        Model.instances += 1
        self.weight = weight


model = None
vocabulary = {}


@functools.cache
def tokenizer():
    return object()


def load(weight, word):
    global model, first_tokenizer
    model = Model(weight)
    vocabulary[word] = 1
    first_tokenizer = tokenizer()
    fill_table()


# %%
def predict(number):
    return model.weight * number, isinstance(model, Model), Model.instances, vocabulary, tokenizer() is first_tokenizer, TABLE


# %%
if __name__ == "__main__":
    with make_pool(initializer=load, initargs=(3, "cat")) as pool:
        print(list(pool.map(predict, range(4))), pool.submit(predict, 9).result())
