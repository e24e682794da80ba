import { MediaQuery } from 'svelte/reactivity';

/** The phone layout. The style sheets use the same width. */
export const narrow = new MediaQuery('(width < 760px)');
