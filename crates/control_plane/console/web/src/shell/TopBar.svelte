<script lang="ts">
  import { ApiError } from '../api/http.ts';
  import { timeOfDay } from '../lib/format.ts';
  import { listHref } from '../lib/routes.ts';
  import { printable } from '../lib/text.ts';
  import { connection } from '../state/feed.svelte.ts';
  import { overlay } from '../state/overlay.svelte.ts';
  import { router } from '../state/router.svelte.ts';
  import { session } from '../state/session.svelte.ts';
  import { displayZone } from '../state/zone.svelte.ts';
  import Brand from './Brand.svelte';

  const { onskip }: { onskip: () => void } = $props();

  const SECTIONS = [
    ['jobs', 'Jobs', '1'],
    ['history', 'History', '2'],
    ['crons', 'Schedules', '3'],
    ['nodes', 'Nodes', '4'],
    ['queues', 'Queues', '5'],
    ['usage', 'Usage', '6'],
  ] as const;
  const sections = $derived(SECTIONS.filter(([list]) => (list !== 'nodes' && list !== 'queues') || session.me?.[list]));
  const view = $derived(router.route.view);
  const PARENTS: Record<string, string> = { job: 'jobs', queue: 'queues', pipeline: 'crons' };
  const current = $derived(PARENTS[view] ?? view);
  const lost = $derived(connection.lost);

  async function signOut() {
    try {
      await session.signOut();
    } catch (error) {
      overlay.toast = { text: `You are still signed in. ${ApiError.from(error).message}`, failed: true };
    }
  }
</script>

<header>
  <button class="skip" onclick={onskip}>Skip to content</button>
  <a class="home" href="/ui/jobs"><Brand /></a>
  <nav aria-label="Main">
    {#each sections as [list, label, key] (list)}
      <a
        href={listHref(list, { ns: list === 'nodes' ? '' : router.param('ns') })}
        aria-current={list === current ? 'page' : undefined}
        aria-keyshortcuts={key}
      >
        {label}
      </a>
    {/each}
  </nav>
  <span class={['pulse', { lost }]}>{lost ? 'Offline' : 'Live'}</span>
  <button
    role="switch"
    aria-checked={displayZone.utc}
    aria-keyshortcuts="z"
    title="Show all times in UTC, instead of your time zone or the schedule’s"
    onclick={displayZone.toggle}
  >
    UTC
  </button>
  <button class="wide-only" aria-keyshortcuts="?" onclick={() => (overlay.help = true)}>
    Shortcuts <kbd aria-hidden="true">?</kbd>
  </button>
  <span class="user clip">{printable(session.whoami?.user ?? '')}</span>
  {#if session.whoami?.expires}<button onclick={signOut}>Sign out</button>{/if}
</header>
<div class="outage" role="status" data-tone="warn">
  {#if lost}
    <p>
      <strong>Reconnecting…</strong>
      {printable(lost.message)} Nothing on this page has been updated since {timeOfDay(lost.since)}.
    </p>
  {/if}
</div>

<style>
  header {
    --accent: var(--timber);
    display: flex;
    align-items: center;
    flex-wrap: wrap;
    gap: 0 var(--s4);
    padding: 0 max(var(--gutter), (100% - 1680px) / 2 + var(--gutter));
    background: var(--bar);
    color: var(--bar-muted);
  }
  a,
  button {
    display: flex;
    flex: none;
    align-items: center;
    gap: 6px;
    height: 2.75rem;
    padding: 0;
    border: 0;
    background: none;
    color: inherit;
    text-decoration: none;
    cursor: pointer;
    outline-offset: -2px;
  }
  a:hover,
  button:hover,
  .user {
    color: var(--bar-text);
  }
  nav {
    display: flex;
    flex: 1;
    margin-left: var(--s2);
  }
  nav a {
    padding: 0 var(--s3);
    font-weight: 500;
  }
  nav [aria-current] {
    box-shadow: inset 0 -3px var(--timber);
    color: var(--bar-text);
  }
  kbd {
    border-color: #ffffff40;
  }
  .skip {
    position: absolute;
    top: 0;
    padding: 0 var(--s4);
    background: var(--bar);
  }
  .skip:not(:focus) {
    translate: 0 -100%;
  }
  [role='switch']::after {
    content: '';
    width: 24px;
    height: 14px;
    border: 1px solid;
    border-radius: 7px;
    background: radial-gradient(circle, currentColor 4px, transparent 4.5px) left / 12px no-repeat;
  }
  [aria-checked='true'] {
    color: var(--timber);
  }
  [aria-checked='true']::after {
    background-position: right;
  }
  .pulse {
    flex: none;
  }
  .pulse::before {
    content: '';
    display: inline-block;
    width: 8px;
    height: 8px;
    margin-right: 6px;
    border-radius: 50%;
    background: #68c995;
  }
  .pulse.lost::before {
    border: 2px solid var(--timber);
    background: none;
  }
  .outage {
    position: sticky;
    z-index: 3;
    top: 0;
  }
  .outage p {
    padding: var(--s2) var(--gutter);
    background: var(--timber);
    color: #2b1d00;
    text-align: center;
  }
  @media (width < 760px) {
    header {
      display: grid;
      grid-template-columns: 1fr auto auto minmax(0, auto) auto;
      column-gap: var(--s3);
    }
    nav {
      grid-area: 2 / 1 / 3 / -1;
      margin: 0 calc(-1 * var(--gutter));
    }
    nav a {
      flex: 1;
      justify-content: center;
      height: 2.5rem;
      padding: 0 var(--s1);
    }
  }
</style>
