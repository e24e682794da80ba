"""Computes a shuffle on the executors, and prints the result and the address at which they reached the driver."""

import pyspark

with pyspark.SparkContext() as spark:
    sums = spark.parallelize(range(1000), 2).map(lambda number: (number % 3, number)).reduceByKey(lambda a, b: a + b).collect()
    print("result:", sorted(sums))
    print("driver:", spark.getConf().get("spark.driver.host"))
