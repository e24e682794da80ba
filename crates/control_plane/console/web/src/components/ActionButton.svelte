<!-- Opens the confirmation of an action. Without the permission it is disabled. -->
<script lang="ts">
  import type { Action } from '../api/types.ts';
  import { ACTIONS, rootOf, type Target } from '../lib/actions.ts';
  import { overlay, type Proposal } from '../state/overlay.svelte.ts';

  interface Props extends Pick<Proposal, 'note' | 'affected'> {
    action: Action;
    target: Target;
    look?: string;
    /** False if another button on the page has the same shortcut. */
    hasKey?: boolean;
  }
  const { action, target, look = '', hasKey = true, note, affected }: Props = $props();

  const label = $derived.by(() => {
    if (action === 'retry' && rootOf(target) !== target) return look === 'small' ? 'Retry root' : 'Retry root cause';
    return action === 'cancel' ? 'Cancel Job' : ACTIONS[action].label;
  });
  const allowed = $derived(target.actions[action]);
</script>

<button
  class="button {look}"
  disabled={!allowed}
  title={allowed ? undefined : 'Your role does not allow this'}
  aria-keyshortcuts={hasKey ? ACTIONS[action].key : undefined}
  onclick={() => (overlay.proposal = { action, targets: [target], note, affected })}
>
  {label}
</button>
