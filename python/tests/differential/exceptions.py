from pools import make_pool


# %%
class TrainingError(Exception):
    pass


class Diverged(TrainingError):
    def __init__(self, step):
        super().__init__(step)
        self.step = step


def train(step):
    if step == 1:
        raise Diverged(step)
    return 10 // step


# %%
if __name__ == "__main__":
    with make_pool() as pool:
        futures = [pool.submit(train, step) for step in range(3)]
        for future in futures:
            try:
                print(future.result())
            except TrainingError as error:
                print(repr(error), error.step, "raise Diverged(step)" in str(error.__cause__))
            except ZeroDivisionError as error:
                print(repr(error))
