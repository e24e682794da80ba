<!-- Saves a result or an upload of a Job as a tar archive. -->
<script lang="ts">
  import { ApiError, download } from '../../api/http.ts';
  import type { JobRef } from '../../api/types.ts';
  import { withParams } from '../../lib/routes.ts';
  import { overlay } from '../../state/overlay.svelte.ts';

  const { job, id, file }: { job: JobRef; id: string; file: string } = $props();

  let saving = $state(false);

  async function save() {
    if (saving) return;
    saving = true;
    try {
      await download(withParams('/ui/api/result', { ns: job.ns, name: job.name, uid: job.uid, result: id }), file);
    } catch (error) {
      const cause = error instanceof ApiError ? error.message : 'it was interrupted, or is too large for this browser';
      overlay.toast = { text: `Could not download ${file}: ${cause}`, failed: true };
    }
    saving = false;
  }
</script>

<button type="button" class="button small quiet" onclick={save}>
  {saving ? 'Downloading…' : 'Download'} <span class="hidden">{file}</span>
</button>
