import concurrent.futures
import threading

from pools import make_pool

# %%
lock = threading.Lock()
local = threading.local()


def add_up(count):
    total = [0]

    def add(number):
        local.number = number
        with lock:
            total[0] += local.number

    with concurrent.futures.ThreadPoolExecutor(2) as threads:
        list(threads.map(add, range(count)))
    return total[0]


# %%
if __name__ == "__main__":
    with make_pool() as pool:
        print(list(pool.map(add_up, [10, 20, 30])))
