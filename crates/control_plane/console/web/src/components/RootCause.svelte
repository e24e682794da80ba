<!-- The upstream run that blocked a Job, or made it unnecessary. -->
<script lang="ts">
  import type { RunVerdict } from '../api/types.ts';
  import { runHref } from '../lib/routes.ts';
  import { printable } from '../lib/text.ts';
  import StateLabel from './StateLabel.svelte';

  const { ns, root }: { ns: string; root: RunVerdict } = $props();
</script>

<p>
  <strong>{['succeeded', 'skipped'].includes(root.state) ? 'Not needed after' : 'Root cause'}:</strong>
  <a href={runHref(ns, root)}>{printable(root.name)}</a>
  <StateLabel state={root.state} />
  {printable(root.why)}
</p>
