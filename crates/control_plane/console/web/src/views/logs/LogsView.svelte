<!-- The logs tab: the choice of Pod and container, the search and the download. -->
<script lang="ts">
  import { SvelteMap } from 'svelte/reactivity';
  import { ApiError, download } from '../../api/http.ts';
  import type { JobPage } from '../../api/types.ts';
  import Notice from '../../components/Notice.svelte';
  import ParamSelect from '../../components/ParamSelect.svelte';
  import SearchBox from '../../components/SearchBox.svelte';
  import { MOST_LINES } from '../../lib/logBuffer.ts';
  import { withParams } from '../../lib/routes.ts';
  import { hasEnded, STATES } from '../../lib/states.ts';
  import { printable, sentence, shellWord } from '../../lib/text.ts';
  import { overlay } from '../../state/overlay.svelte.ts';
  import { getLookup } from '../../state/parameters.svelte.ts';
  import { router } from '../../state/router.svelte.ts';
  import Parameters from '../job/Parameters.svelte';
  import LogStream from './LogStream.svelte';

  const { page }: { page: JobPage } = $props();

  const MOST_PODS = 20;

  const job = $derived(page.job);
  const pod = $derived(router.param('pod'));
  const container = $derived(router.param('container'));
  const params = $derived({ ns: job.ns, name: job.name, uid: job.uid, pod, container });
  const merged = $derived(pod ? 1 : Math.min(MOST_PODS, Math.max(1, job.active + job.succeeded + job.failed)));
  const pods = new SvelteMap<string, number | undefined>();
  const lookup = getLookup();
  const command = $derived(
    (pod && !job.deleted
      ? `kubectl logs ${shellWord(pod)} -n ${job.ns}`
      : `raftsman job logs ${job.name} -n ${job.ns} ${job.deleted ? `--uid ${job.uid}` : '--exact'}`) +
      (container && ` -c ${shellWord(container)}`),
  );
  const wraps = $derived(router.param('wrap') !== 'off');
  let downloading = $state(false);

  async function save() {
    if (downloading) return;
    downloading = true;
    try {
      await download(withParams('/ui/api/download', params), `${pod || job.name}.log`);
    } catch (error) {
      overlay.toast = { text: `The download failed. ${ApiError.from(error).message}`, failed: true };
    }
    downloading = false;
  }
</script>

{#if job.why}
  <p class="why clip" data-tone={STATES[job.state].tone} title={printable(job.why)}>
    {sentence(printable(job.why))}
  </p>
{/if}
{#if page.mayReadLogs}
  <div class="cluster tools">
    <SearchBox label="Search logs" placeholder="Search logs" />
    <ParamSelect
      param="pod"
      label="Pod"
      options={[
        ['', job.active + job.succeeded + job.failed > MOST_PODS ? `${MOST_PODS} Pods` : 'All Pods'],
        ...[...pods].map(([name, index]) => [name, `${name} ${lookup(index)?.summary ?? ''}`.trim()] as const),
      ]}
    />
    {#if page.containers.length > 1 || container}
      <ParamSelect
        param="container"
        label="Container"
        options={[['', 'All containers'], ...page.containers.map((name) => [name, name] as const)]}
      />
    {/if}
    <button
      class="button wrap wide-only"
      aria-pressed={wraps}
      onclick={() => router.replace({ wrap: wraps ? 'off' : '' })}
    >
      Wrap
    </button>
    <button class="button" onclick={save}>{downloading ? 'Downloading…' : 'Download'}</button>
  </div>
  <Parameters index={pod || pods.size > 1 ? pods.get(pod) : [...pods.values()][0]} full />
  {#key `${pod}/${container}`}
    <LogStream
      {params}
      tail={Math.floor(MOST_LINES / merged)}
      {wraps}
      {command}
      finished={hasEnded(job.state)}
      onsource={(source) => pods.set(source.pod, source.index)}
    />
  {/key}
{:else}
  <Notice title="You may not read these logs">
    <p class="muted">Ask an administrator for a role that allows <code>get pods/log</code> in {job.ns}.</p>
  </Notice>
{/if}

<style>
  .why {
    flex: none;
    padding: 6px var(--s3);
    border-left: 4px solid var(--fill);
    border-radius: var(--radius);
    background: var(--tint);
    font-weight: 550;
  }
  @media (width < 760px) {
    .tools > :global(:is(div, select)) {
      flex: 1 1 6rem;
    }
  }
  .wrap {
    margin-left: auto;
  }
</style>
