import assert from 'node:assert/strict';
import { test } from 'node:test';
import { categoryAxis, numericAxis } from './plot.ts';

const labels = (values: number[]) => numericAxis(values).ticks.map((tick) => tick.label);

test('learning rates get a logarithmic axis, and evenly spaced values a linear one', () => {
  assert.deepEqual(labels([1e-5, 1e-4, 0.001]), ['1e-5', '0.0001', '0.001']);
  assert.equal(numericAxis([0.001, 0.01, 0.1]).position(0.01), 0.5);
  assert.deepEqual(labels([1, 250, 500, 750, 1000]), ['200', '400', '600', '800', '1000']);
  assert.deepEqual(labels([0.1, 0.3]), ['0.1', '0.15', '0.2', '0.25', '0.3']);
});

test('every finite value has a position within the plot', () => {
  for (const values of [[7], [0], [-1.7e308, 1.7e308], [5e-324, 1e308], [1, 1 + 2e-16]]) {
    const { position, ticks } = numericAxis(values);
    assert.ok(ticks.length <= 8);
    for (const value of values) assert.ok(position(value) > 0 && position(value) < 1, `${value} of ${values}`);
  }
});

test('only some of many categories are labelled', () => {
  assert.equal(categoryAxis(Array.from({ length: 100 }, String)).ticks.length, 8);
});
