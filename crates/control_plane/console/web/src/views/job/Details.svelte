<!-- What a Job runs, and what has been reported about it and its Pods. -->
<script lang="ts">
  import { ApiError, json } from '../../api/http.ts';
  import type { Container } from '../../api/kubernetes.ts';
  import type { JobPage, Manifest } from '../../api/types.ts';
  import { count, duration } from '../../lib/format.ts';
  import { withParams } from '../../lib/routes.ts';
  import { NO_BACKOFF_LIMIT } from '../../lib/states.ts';
  import { printable, shellWord } from '../../lib/text.ts';
  import Events from './Events.svelte';

  const { page }: { page: JobPage } = $props();

  const job = $derived(page.job);
  const url = $derived(withParams('/ui/api/spec', { ns: job.ns, name: job.name, uid: job.uid }));
  const phase = $derived(job.state);
  let manifest = $state.raw<Manifest>();
  let error = $state('');

  // The object can be large, so it is not part of the stream.
  $effect(() => {
    void phase;
    json<Manifest>(url).then(
      (value) => ([manifest, error] = [value, '']),
      (thrown) => (error = ApiError.from(thrown).message),
    );
  });

  const { metadata, spec, status } = $derived<Partial<Manifest['object']>>(manifest?.object ?? {});
  const pod = $derived(spec?.template?.spec);
  const pairs = (map: Record<string, string> = {}) => Object.entries(map).map(([name, value]) => `${name}=${value}`);
  const SOURCES: Record<string, string> = { secretKeyRef: 'Secret', configMapKeyRef: 'ConfigMap' };

  /** A reference is shown as such, and never resolved. */
  function variables({ env = [], envFrom = [] }: Container): string[] {
    const sets = envFrom.map(
      ({ prefix = '', secretRef, configMapRef }) =>
        `${prefix}* from ${secretRef ? `Secret ${secretRef.name}` : `ConfigMap ${configMapRef?.name}`}`,
    );
    const single = env.map(({ name, value = '', valueFrom = {} }) => {
      const [kind = '', from] = Object.entries(valueFrom)[0] ?? [];
      if (!from) return `${name}=${value}`;
      return `${name} from ${SOURCES[kind] ? `${SOURCES[kind]} ${from.name}, key ${from.key}` : (from.fieldPath ?? from.resource ?? kind)}`;
    });
    return [...sets, ...single];
  }
</script>

{#snippet lines(label: string, all: string[], otherwise = 'None')}
  <dt>{label}</dt>
  <dd>
    {#if all.length > 0}<pre>{printable(all.join('\n'))}</pre>{:else}{otherwise}{/if}
  </dd>
{/snippet}

{#snippet section(title: string, container: Container)}
  {const words = $derived([...(container.command ?? []), ...(container.args ?? [])])}
  <section class="stack">
    <h2>{title} {container.name}</h2>
    <dl class="card">
      {@render lines('Image', [container.image ?? ''])}
      {@render lines(
        container.command ? 'Command' : 'Arguments',
        words.length > 0 ? [words.map(shellWord).join(' ')] : [],
        'Those of the image',
      )}
      {@render lines('Variables', variables(container))}
      {@render lines('Requests', pairs(container.resources?.requests))}
      {@render lines('Limits', pairs(container.resources?.limits))}
    </dl>
  </section>
{/snippet}

{#if page.cut.length > 0}<p>Too large for the record, and left out: {printable(page.cut.join(', '))}.</p>{/if}
{#if error}<p class="callout" role="alert" data-tone="bad">Could not load the spec: {printable(error)}</p>{/if}
<div class="columns">
  <section class="stack">
    <h2>Settings</h2>
    <dl class="card">
      {@render lines('UID', [job.uid])}
      <dt>Completions</dt>
      <dd>{count(job.completions)}{page.indexed ? ', indexed' : ''}</dd>
      <dt>Parallelism</dt>
      <dd>{count(page.parallelism)}</dd>
      <dt>Backoff limit</dt>
      <dd>
        {page.backoffLimit === NO_BACKOFF_LIMIT
          ? `${count(spec?.backoffLimitPerIndex)} for each index`
          : count(page.backoffLimit)}
      </dd>
      {#if job.changes}{@render lines('Changes', job.changes)}{/if}
      {#if metadata}
        <dt>Timeout</dt>
        <dd>{spec?.activeDeadlineSeconds ? duration(spec.activeDeadlineSeconds * 1000) : 'None'}</dd>
        {@render lines('Labels', pairs(metadata.labels))}
        {@render lines(
          'Outputs',
          (status?.outputs ?? []).map(({ index, text = '' }) => (index === undefined ? text : `${index}: ${text}`)),
        )}
      {/if}
    </dl>
  </section>
  {#each pod?.initContainers ?? [] as container (container.name)}{@render section('Init container', container)}{/each}
  {#each pod?.containers ?? [] as container (container.name)}{@render section('Container', container)}{/each}
</div>
{#if manifest}
  <details class="card">
    <summary>YAML</summary>
    <pre>{printable(manifest.yaml)}</pre>
  </details>
{/if}
<Events events={page.events} {job} />

<style>
  .columns {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(min(32rem, 100%), 1fr));
    gap: var(--s4);
  }
  dl {
    display: grid;
    flex: 1;
    grid-template-columns: 6rem minmax(0, 1fr);
    align-content: start;
    align-items: baseline;
    gap: var(--s1) var(--s3);
    padding: var(--s3) var(--s4);
  }
  dt {
    color: var(--muted);
  }
  pre {
    white-space: pre-wrap;
    overflow-wrap: anywhere;
  }
  summary,
  details pre {
    padding: var(--s2) var(--s4);
  }
  summary {
    font-weight: 600;
    cursor: pointer;
  }
  details pre {
    border-top: 1px solid var(--line);
  }
</style>
