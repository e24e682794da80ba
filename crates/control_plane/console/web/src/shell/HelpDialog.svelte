<script lang="ts">
  import Dialog from '../components/Dialog.svelte';
  import { printable } from '../lib/text.ts';
  import { keys } from '../state/keys.svelte.ts';
  import { overlay } from '../state/overlay.svelte.ts';
  import { session } from '../state/session.svelte.ts';

  const SHORTCUTS = [
    [['/'], 'Filter the list, or search the logs'],
    [['j', 'k'], 'Next and previous row'],
    [['Enter'], 'Open the row'],
    [['o'], 'Open the logs'],
    [['r'], 'Retry a Job, or run a CronJob now'],
    [['i', 'g', 'd'], 'Overview, graph and details of a Job'],
    [['f'], 'Follow the end of the logs'],
    [['←', '→', '↑', '↓'], 'Select a run in a pipeline, or with Shift several times'],
    [['p', 'n'], 'Previous and next problem in a pipeline'],
    [['z'], 'Switch between UTC and local times'],
    [['u'], 'Update the order of a list'],
    [['1', '2', '3', '4', '5', '6'], 'Jobs, History, Schedules, Nodes, Queues, Usage'],
    [['Esc'], 'Leave a field, or close a dialog'],
    [['?'], 'Show these keys'],
  ] as const;
</script>

<Dialog title="Keyboard shortcuts" onclose={() => (overlay.help = false)}>
  <dl>
    {#each SHORTCUTS as [shortcut, meaning] (meaning)}
      <dt>
        {#each shortcut as key (key)}<kbd>{key}</kbd>{/each}
      </dt>
      <dd>{meaning}</dd>
    {/each}
  </dl>
  <label class="cluster"><input type="checkbox" bind:checked={keys.enabled} /> Use single-key shortcuts</label>
  {#snippet footer(close)}
    <span class="caption">Raftsman {printable(session.me?.version ?? '')}</span>
    <button type="button" class="button" onclick={close}>Close</button>
  {/snippet}
</Dialog>

<style>
  dl {
    display: grid;
    grid-template-columns: auto 1fr;
    align-items: center;
    gap: var(--s2) var(--s4);
  }
  dt {
    display: flex;
    gap: var(--s1);
  }
  span {
    margin-right: auto;
  }
</style>
