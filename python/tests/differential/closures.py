from pools import make_pool


# %%
def make_account():
    balance = 0

    def deposit(amount):
        nonlocal balance
        balance += amount

    def read():
        return balance

    return deposit, read


def make_factorial():
    def factorial(number):
        return number * factorial(number - 1) if number else 1

    return factorial


deposit, read = make_account()
factorial = make_factorial()
OPERATIONS = {"square": lambda number: number * number}
LIMIT = 7


# %%
def use(number):
    class Local:
        limit = LIMIT

    before = read()
    deposit(number)
    return read() - before, factorial(number), OPERATIONS["square"](number), Local.limit


# %%
if __name__ == "__main__":
    with make_pool() as pool:
        print(list(pool.map(use, [3, 4, 5])))
