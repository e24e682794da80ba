<!-- Edits one parameter of the URL. Text applies on Enter or when the field is left, because a part of it may be invalid. -->
<script lang="ts">
  import { router } from '../state/router.svelte.ts';

  const {
    param,
    label,
    type = 'text',
    example,
  }: { param: string; label: string; type?: string; example?: string } = $props();
</script>

<label class="cluster">
  <span class="muted">{label}</span>
  <input
    class="field"
    {type}
    placeholder={example}
    maxlength="200"
    autocomplete="off"
    autocapitalize="off"
    spellcheck="false"
    value={router.param(param)}
    onchange={(event) => router.replace({ [param]: event.currentTarget.value.trim() })}
  />
</label>

<style>
  input {
    width: 9rem;
  }
</style>
