<!-- An empty list: either the filters match nothing, or there is nothing yet. -->
<script lang="ts">
  import type { Snippet } from 'svelte';
  import { router } from '../state/router.svelte.ts';
  import { session } from '../state/session.svelte.ts';
  import Command from './Command.svelte';
  import Notice from './Notice.svelte';

  interface Props {
    what: string;
    /** How to get a first row. */
    hint: string;
    command?: string;
    children?: Snippet;
  }
  const { what, hint, command, children }: Props = $props();

  const FILTERS = ['q', 'state', 'ns', 'cron', 'label', 'cause', 'since', 'start', 'end', 'from'];
  const filtered = $derived(FILTERS.some((name) => router.param(name)));
</script>

{#if filtered}
  <Notice title="No {what} match these filters">
    {@render children?.()}
    <a class="button" href={router.pathname}>Clear the filters</a>
  </Notice>
{:else if session.me?.namespaces.length === 0 && router.route.view !== 'nodes'}
  <Notice title="You may not see {what} in any namespace">
    <p class="muted">Ask an administrator for a role, such as <code>view</code>.</p>
  </Notice>
{:else}
  <Notice title="No {what}">
    <p class="muted">{hint}</p>
    {#if command}<Command text={command} />{/if}
    {@render children?.()}
  </Notice>
{/if}
