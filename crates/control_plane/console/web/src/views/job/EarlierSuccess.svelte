<!-- A success, and its rerun that has not succeeded. -->
<script lang="ts">
  import type { EarlierSuccess } from '../../api/types.ts';
  import { jobHref } from '../../lib/routes.ts';
  import { STATES } from '../../lib/states.ts';

  const { success, rerun }: EarlierSuccess = $props();
</script>

<div class="callout" data-tone="warn">
  <p>
    <strong>Last success:</strong> <a href={jobHref(success)}>{success.name}</a>.
    <strong>Latest rerun:</strong> <a href={jobHref(rerun)}>{rerun.name}</a> ({STATES[rerun.state].word.toLowerCase()}).
  </p>
</div>
