<!-- Opens the confirmation of an action. Without the permission it is disabled. -->
<script lang="ts">
  import type { Action } from '../api/types.ts';
  import { ACTIONS, type Target } from '../lib/actions.ts';
  import { overlay, type Proposal } from '../state/overlay.svelte.ts';

  interface Props extends Pick<Proposal, 'note' | 'affected'> {
    action: Action;
    target: Target;
    look?: string;
  }
  const { action, target, look = '', note, affected }: Props = $props();

  const allowed = $derived(target.actions[action]);
</script>

<button
  class="button {look}"
  disabled={!allowed}
  title={allowed ? undefined : 'Your role does not allow this'}
  aria-keyshortcuts={ACTIONS[action].key}
  onclick={() => (overlay.proposal = { action, targets: [target], note, affected })}
>
  {action === 'cancel' ? 'Cancel Job' : ACTIONS[action].label}
</button>
