<!-- The number of rows in each state. Each is a link that shows only those rows. -->
<script lang="ts" generics="S extends State">
  import { count } from '../lib/format.ts';
  import { STATES, type State } from '../lib/states.ts';
  import { router } from '../state/router.svelte.ts';
  import StateIcon from './StateIcon.svelte';

  interface Props {
    states: readonly S[];
    /** Undefined while they are unknown. */
    counts?: Partial<Record<S, number>>;
    /** `tiles` lead a page, `chips` lead a section, and `words` are chips without numbers. */
    look?: 'tiles' | 'chips' | 'words';
  }
  const { states, counts, look = 'tiles' }: Props = $props();

  const selected = $derived(router.param('state').split(','));
  const total = $derived(counts && states.reduce((sum, state) => sum + (counts[state] ?? 0), 0));
</script>

{#snippet filter(state: S | undefined, value: number | undefined)}
  <a
    href={router.with({ state, from: undefined })}
    aria-current={selected.includes(state ?? '') ? 'true' : undefined}
    data-tone={state && value ? STATES[state].tone : 'plain'}
    class={{ none: !value }}
  >
    <span class="word">
      {#if state}<StateIcon {state} />{/if}
      {state ? STATES[state].word : 'All'}
    </span>
    {#if look !== 'words'}<strong class="number">{count(value)}</strong>{/if}
  </a>
{/snippet}

<nav aria-label="States" class={look === 'tiles' ? 'tiles' : 'chips'}>
  {@render filter(undefined, total)}
  {#each states as state (state)}
    {#if look !== 'chips' || counts?.[state] || selected.includes(state)}
      {@render filter(state, counts && (counts[state] ?? 0))}
    {/if}
  {/each}
</nav>

<style>
  nav {
    display: flex;
    flex-wrap: wrap;
    gap: 6px;
  }
  a,
  .word {
    display: flex;
    align-items: center;
    gap: 6px;
  }
  a {
    height: var(--control);
    padding: 0 10px;
    border: 1px solid var(--line);
    border-radius: var(--radius);
    background: var(--surface);
    color: var(--text);
    text-decoration: none;
  }
  a:hover {
    border-color: var(--line-strong);
  }
  a[data-tone='bad'] {
    background: var(--tint);
    color: var(--tone);
  }
  a[aria-current] {
    border-color: var(--text);
    box-shadow: inset 0 0 0 1px var(--text);
  }
  .none strong {
    color: var(--muted);
    font-weight: 400;
  }
  @media (width >= 760px) {
    .tiles {
      flex-wrap: nowrap;
      gap: var(--s2);
    }
    .tiles a {
      flex: 1;
      flex-direction: column;
      align-items: start;
      gap: 0;

      height: auto;
      padding: var(--s2) var(--s3);
    }
    .tiles strong {
      font-size: var(--text-xl);
      line-height: 1.3;
      letter-spacing: -0.02em;
    }
  }
  @media (width < 760px) {
    nav {
      flex-wrap: nowrap;
      max-width: 100vw;
      margin: -3px calc(-1 * var(--gutter));
      padding: 3px var(--s5) 3px var(--gutter);
      overflow-x: auto;
      scrollbar-width: none;
      mask: linear-gradient(to left, transparent, #000 var(--s5));
    }
    a {
      flex: none;
      gap: var(--s1);
      padding: 0 var(--s2);
      font-size: var(--text-s);
    }
  }
</style>
