<!-- Names the work that a drain would leave running, and offers to evict that too. -->
<script lang="ts">
  import { untrack } from 'svelte';
  import { ApiError, post } from '../api/http.ts';
  import type { ActionResult } from '../api/types.ts';
  import NameList from '../components/NameList.svelte';
  import type { Target } from '../lib/actions.ts';
  import { withParams } from '../lib/routes.ts';
  import { printable } from '../lib/text.ts';

  interface Props {
    target: Target;
    disabled: boolean;
    force: boolean;
  }
  let { target, disabled, force = $bindable() }: Props = $props();

  const { name, uid } = untrack(() => target);
  const preview = post<ActionResult>(withParams('/ui/api/actions/drain', { name, uid }), { dryRun: true });
</script>

<div class="stack" role="status">
  {#await preview}
    <p class="caption">Checking what can run again…</p>
  {:then { warnings }}
    {#if warnings?.length}
      <div class="callout stack" data-tone={force ? 'bad' : 'warn'}>
        <strong>{force ? 'This work will fail' : 'This work would not run again, so it is left to finish'}</strong>
        <NameList label="Work that would not run again" names={warnings} />
      </div>
      <label class="cluster">
        <input type="checkbox" {disabled} bind:checked={force} />Evict it anyway <code>--force</code>
      </label>
    {/if}
  {:catch thrown}
    <p class="callout" data-tone="bad">{printable(ApiError.from(thrown).outcome)}</p>
  {/await}
</div>
