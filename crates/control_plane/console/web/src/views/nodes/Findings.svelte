<!-- The errors and warnings of `raftsman status`. Warnings alone start collapsed, because some last for months. -->
<script lang="ts">
  import type { Finding } from '../../api/types.ts';
  import { plural } from '../../lib/format.ts';
  import { printable } from '../../lib/text.ts';

  const { findings }: { findings: Finding[] } = $props();

  const errors = $derived(findings.filter((finding) => finding.error).length);
  let open = $derived(errors > 0);
</script>

<details class="callout" data-tone={errors > 0 ? 'bad' : 'warn'} bind:open>
  <summary>Cluster health: {plural(errors, 'error')}, {plural(findings.length - errors, 'warning')}</summary>
  {#each findings as { kind, error, message }, position (position)}
    <p><strong>{error ? 'Error' : 'Warning'} ({kind}):</strong> {printable(message)}</p>
  {/each}
</details>

<style>
  summary {
    cursor: pointer;
  }
  p {
    margin-top: var(--s2);
    overflow-wrap: anywhere;
  }
</style>
