<!-- The tasks that a retry or rerun repeats or skips. Only an Indexed Job has these fields. -->
<script lang="ts">
  import { json } from '../api/http.ts';
  import type { JobPage } from '../api/types.ts';
  import type { Target } from '../lib/actions.ts';
  import { withParams } from '../lib/routes.ts';

  interface Props {
    target: Target;
    isRerun: boolean;
    disabled: boolean;
    repeat: string;
    skip: string;
    onedit: () => void;
  }
  let { target, isRerun, disabled, repeat = $bindable(), skip = $bindable(), onedit }: Props = $props();

  let isIndexed = $state(false);
  $effect(() => {
    const { ns, name, uid } = target;
    const controller = new AbortController();
    const url = withParams('/ui/rows/job', { ns, name, uid, rows: 0, follow: false });
    json<JobPage>(url, { signal: controller.signal }).then(
      (page) => (isIndexed = page.indexed),
      () => undefined,
    );
    return () => controller.abort();
  });
  const attributes = $derived({ class: 'field', placeholder: '3 or 0-9,20', autocomplete: 'off', disabled } as const);
</script>

{#if isIndexed}
  <div oninput={onedit}>
    <label class="stack">
      Repeat tasks<input {...attributes} bind:value={repeat} />
      <span class="caption">{isRerun ? 'Only these run again.' : 'These run even if they have succeeded.'}</span>
    </label>
    <label class="stack">
      Skip tasks<input {...attributes} bind:value={skip} />
      <span class="caption">The Job completes without these.</span>
    </label>
  </div>
{/if}

<style>
  div {
    display: grid;
    grid-template-columns: repeat(2, minmax(0, 1fr));
    gap: var(--s3);
  }
  label {
    gap: 0;
  }
</style>
