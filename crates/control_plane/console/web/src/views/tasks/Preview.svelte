<!-- One file of a result. Text stays text, and an image is drawn as pixels, so nothing in a file can run. -->
<script lang="ts">
  import { ApiError, request } from '../../api/http.ts';
  import { printable } from '../../lib/text.ts';

  const { url, path }: { url: string; path: string } = $props();

  const content = $derived(read(url));

  async function read(from: string): Promise<string | ImageBitmap> {
    const file = await (await request(from)).blob();
    if (!file.type.startsWith('image/')) return printable((await file.text()).replaceAll('\r\n', '\n'));
    return createImageBitmap(file).catch(() => {
      throw new ApiError(422, `${path} cannot be previewed: the image is damaged`);
    });
  }

  const draw = (image: ImageBitmap) => (canvas: HTMLCanvasElement) => {
    canvas.width = image.width;
    canvas.height = image.height;
    canvas.getContext('2d')?.drawImage(image, 0, 0);
  };
</script>

<section aria-label="Preview">
  {#await content}
    <p class="muted">Loading the file…</p>
  {:then shown}
    {#if typeof shown !== 'string'}
      <div role="img" aria-label={printable(path)}><canvas {@attach draw(shown)}></canvas></div>
    {:else if shown}<pre>{shown}</pre>{:else}<p class="muted">The file is empty.</p>{/if}
  {:catch error}
    <p class="callout" data-tone="warn" role="alert">{printable(ApiError.from(error).message)}</p>
  {/await}
</section>

<style>
  pre {
    padding: var(--s2) var(--s3);
    border-radius: var(--radius);
    background: var(--sunken);
    white-space: pre-wrap;
  }
  canvas {
    display: block;
    max-width: 100%;
    /* Plots with a transparent background assume a white one. */
    background: white;
  }
</style>
