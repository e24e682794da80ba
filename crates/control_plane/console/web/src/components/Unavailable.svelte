<!-- Why a stream has no value: it is loading, or the server has refused it. -->
<script lang="ts">
  import type { Snippet } from 'svelte';
  import { withParams } from '../lib/routes.ts';
  import { printable } from '../lib/text.ts';
  import type { Feed } from '../state/feed.svelte.ts';
  import { router } from '../state/router.svelte.ts';
  import Notice from './Notice.svelte';

  const { feed, what, children }: { feed: Feed; what: string; children?: Snippet } = $props();

  const error = $derived(feed.error);
  const titles: Record<number, string> = $derived({ 403: `You may not see ${what}`, 404: `Could not find ${what}` });
</script>

{#if error}
  <div role="alert">
    <Notice title={titles[error.code] ?? `Could not load ${what}`}>
      <p class="muted">{printable(error.message)}</p>
      {#if error.code === 403}<p>Ask an administrator for a role that allows it.</p>{/if}
      {@render children?.()}
      {#if error.code === 400 && router.search}<a
          class="button"
          href={withParams(router.pathname, router.params('uid'))}
        >
          Clear the filters
        </a>{:else if error.code !== 404}<button class="button" onclick={() => feed.retry()}>Try again</button>{/if}
    </Notice>
  </div>
{:else}
  <p class="card loading muted">Loading {what}…</p>
{/if}

<style>
  .loading {
    padding: var(--s6);
    text-align: center;
  }
</style>
