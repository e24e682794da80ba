// The changes of a retry or a manual run: from the fields of a dialog to a request, and to command-line flags.
import type { Changes } from '../api/types.ts';
import { shellWord } from './text.ts';

export const NO_FIELDS = { container: '', memory: '', cpu: '', gpus: '', image: '', timeout: '', env: '', args: '' };
export type Fields = typeof NO_FIELDS;

/** The server validates the rest. `problem` says which field cannot be read. */
export function readFields(fields: Fields): { changes: Changes; problem?: string } {
  const lines = (text: string) => text.split('\n').filter((line) => line.trim());
  const text = (name: keyof Fields) => fields[name].trim() || undefined;
  const [gpus, timeout, env, args] = [text('gpus'), text('timeout'), lines(fields.env), lines(fields.args)];
  const invalid = (problem: string) => ({ changes: {}, problem });
  if (gpus && !/^\d{1,6}$/.test(gpus)) return invalid('GPUs: enter a whole number.');
  const time = /^(?:(\d{1,5})h)?\s*(?:(\d{1,6})m)?\s*(?:(\d{1,8})s)?$/.exec(timeout ?? '');
  if (!time || (timeout && !/[1-9]/.test(timeout)))
    return invalid('Timeout: enter a duration such as 90s, 45m or 1h30m.');
  const unnamed = env.findIndex((line) => line.trimStart().indexOf('=') < 1);
  if (unnamed >= 0) return invalid(`Variables: line ${unnamed + 1} is not NAME=VALUE.`);
  const variable = (line: string) => [line.slice(0, line.indexOf('=')).trim(), line.slice(line.indexOf('=') + 1)];
  const [hours = 0, minutes = 0, seconds = 0] = time.slice(1).map((part) => Number(part ?? 0));
  const changes: Changes = {
    memory: text('memory'),
    cpu: text('cpu'),
    gpus: gpus ? Number(gpus) : undefined,
    image: text('image'),
    timeoutSeconds: timeout ? hours * 3600 + minutes * 60 + seconds : undefined,
    env: env.length > 0 ? Object.fromEntries(env.map(variable)) : undefined,
    args: args.length > 0 ? args : undefined,
  };
  return { changes: hasChanges(changes) ? { container: text('container'), ...changes } : {} };
}

export function hasChanges(changes: Changes): boolean {
  return Object.values(changes).some((value) => value !== undefined);
}

/** Each flag has a leading space. */
export function flags({ container, memory, cpu, gpus, image, timeoutSeconds, env = {}, args }: Changes): string {
  const timeout = timeoutSeconds === undefined ? undefined : `${timeoutSeconds}s`;
  const words = Object.entries({ container, memory, cpu, gpus, image, timeout })
    .flatMap(([name, value]) => (value === undefined ? [] : [`--${name}`, String(value)]))
    .concat(Object.entries(env).flatMap(([name, value]) => ['--env', `${name}=${value}`]))
    .concat(args ? ['--', ...args] : []);
  return words.map((word) => ` ${shellWord(word)}`).join('');
}
