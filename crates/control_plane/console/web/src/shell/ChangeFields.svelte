<!-- What a retry or a manual run changes. Each field shows the current value, and leaves it alone while it is empty. -->
<script lang="ts">
  import { untrack } from 'svelte';
  import { json } from '../api/http.ts';
  import type { Explanation, Manifest } from '../api/types.ts';
  import type { Target } from '../lib/actions.ts';
  import type { Fields } from '../lib/changes.ts';
  import { duration } from '../lib/format.ts';
  import { withParams } from '../lib/routes.ts';
  import { printable, shellWord } from '../lib/text.ts';

  let {
    target,
    isCron,
    latest,
    fields = $bindable(),
  }: { target: Target; isCron: boolean; latest: boolean; fields: Fields } = $props();

  let object = $state.raw<Manifest['object']>();
  let prefilled: string | undefined;
  let explanation = $state.raw<Explanation>();

  // These are only hints, so the dialog works without them.
  $effect(() => {
    const { ns, name, uid } = target;
    const controller = new AbortController();
    const template = isCron ? name : latest ? target.cron : undefined;
    const get = <T,>(path: string, cron?: string) =>
      json<T>(withParams(path, cron ? { ns, cron } : { ns, name, uid }), { signal: controller.signal });
    get<Manifest>('/ui/api/spec', template).then(
      (manifest) => (object = manifest.object),
      () => undefined,
    );
    if (!isCron)
      get<Explanation>('/ui/api/explain').then(
        (value) => (explanation = value),
        () => undefined,
      );
    return () => controller.abort();
  });

  const spec = $derived(object?.spec?.jobTemplate?.spec ?? object?.spec);
  const pod = $derived(spec?.template?.spec);
  const containers = $derived([...(pod?.containers ?? []), ...(pod?.initContainers ?? [])]);
  const chosen = $derived(fields.container || explanation?.failures[0]?.container);
  const container = $derived(containers.find(({ name }) => name === chosen) ?? containers[0]);
  const { requests = {}, limits = {} } = $derived(container?.resources ?? {});
  const deadline = $derived(spec?.activeDeadlineSeconds);
  const current = $derived({
    memory: limits.memory ?? requests.memory,
    cpu: requests.cpu ?? limits.cpu,
    gpus: Object.entries(limits).find(([name]) => name.endsWith('/gpu'))?.[1] ?? '0',
    timeout: deadline ? duration(deadline * 1000) : undefined,
    image: container?.image,
    env: container?.env?.map(({ name }) => name).join(', '),
    args: container?.args?.map(shellWord).join(' '),
  });

  // The current template may already have more memory, which a suggestion must not replace.
  const ranOutOfMemory = $derived(
    !latest && target.state !== 'succeeded' && explanation?.failures[0]?.reason === 'OOMKilled',
  );
  $effect(() => {
    const suggested = ranOutOfMemory && explanation?.memory.suggested;
    if (!suggested) return;
    untrack(() => (fields.memory ||= suggested));
    prefilled = suggested;
  });
  $effect(() => {
    if (latest && untrack(() => fields.memory) === prefilled) fields.memory = '';
  });

  // The request names the container whose values are shown.
  $effect(() => {
    if (containers.length > 1 && explanation && !fields.container) fields.container = container?.name ?? '';
  });
</script>

{#snippet field(name: keyof typeof current, label: string, example = '', suggested?: string)}
  {const attributes = $derived({
    id: `change-${name}`,
    'aria-describedby': `now-${name}`,
    autocapitalize: 'off',
    spellcheck: false,
  } as const)}
  <div class={name}>
    <label for="change-{name}">{label}</label>
    {#if name === 'env' || name === 'args'}
      <textarea class="field" rows="2" placeholder={example} {...attributes} bind:value={fields[name]}></textarea>
    {:else}
      <input class="field" autocomplete="off" {...attributes} bind:value={fields[name]} />
    {/if}
    <p id="now-{name}" class="caption clip">Now: {container ? printable(current[name] || 'none') : '…'}</p>
    {#if suggested && suggested !== current[name] && suggested !== fields[name]}
      <button type="button" class="button small" onclick={() => (fields[name] = suggested)}>
        Use {suggested}
      </button>
    {/if}
  </div>
{/snippet}

<fieldset>
  <legend>
    <strong>Changes for this Job only</strong><br /><span class="caption">
      An empty field keeps its value. Memory and CPU set both the request and the limit.
    </span>
  </legend>
  {#if containers.length > 1}
    <div class="image">
      <label for="change-container">Container</label>
      <select id="change-container" class="field" bind:value={fields.container}>
        {#if !fields.container}<option value="">The default</option>{/if}
        {#each containers as { name } (name)}<option value={name}>{name}</option>{/each}
      </select>
    </div>
  {/if}
  {#if isCron}
    {@render field('env', 'Variables', 'NAME=VALUE, one on each line')}
    {@render field('args', 'More arguments', 'One on each line. They are appended to the command')}
  {/if}
  {@render field('memory', 'Memory', '', explanation?.memory.suggested)}
  {@render field('cpu', 'CPU', 'Sets the request and the limit')}
  {@render field('gpus', 'GPUs')}
  {@render field('timeout', 'Timeout')}
  {#if ranOutOfMemory && !fields.memory.trim()}
    <p class="callout image" data-tone="warn">With the same memory, it will probably run out of memory again.</p>
  {/if}
  {@render field('image', 'Image')}
  {#if !isCron}{@render field('env', 'Variables', 'NAME=VALUE, one on each line')}{/if}
</fieldset>

<style>
  fieldset {
    display: grid;
    grid-template-columns: repeat(4, minmax(0, 1fr));
    gap: var(--s2) var(--s3);
  }
  .field {
    display: block;
    width: 100%;
  }
  .image,
  .env,
  .args {
    grid-column: 1 / -1;
  }
  @media (width < 760px) {
    fieldset {
      grid-template-columns: repeat(2, minmax(0, 1fr));
    }
  }
</style>
