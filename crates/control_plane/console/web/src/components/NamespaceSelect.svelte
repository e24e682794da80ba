<script lang="ts">
  import { session } from '../state/session.svelte.ts';
  import ParamSelect from './ParamSelect.svelte';

  const namespaces = $derived((session.me?.namespaces ?? []).map((name) => [name, name] as const));
</script>

<ParamSelect
  param="ns"
  label="Namespace"
  options={[['', 'All namespaces'], ...namespaces]}
  onfocus={() => session.refresh()}
/>
