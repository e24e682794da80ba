// What lies over the page: the action that awaits confirmation, and a short message.
import type { Action } from '../api/types.ts';
import type { Target } from '../lib/actions.ts';

export interface Proposal {
  action: Action;
  /** Fixed when the dialog opens: the action hits exactly what is listed. */
  targets: Target[];
  /** Each target needs those before it, so the first failure ends the action. */
  isChain?: boolean;
  note?: string;
  /** The retry accepts the failed Job instead of running it. */
  accepts?: boolean;
  /** The dialog opens with the current templates selected. */
  latest?: boolean;
  /** Other objects that the action affects, such as the Pods of a drained node. */
  affected?: string[];
}

export interface Toast {
  text: string;
  failed?: boolean;
  warns?: boolean;
  link?: { href: string; text: string };
}

class Overlay {
  proposal = $state.raw<Proposal>();
  toast = $state.raw<Toast>();
  help = $state(false);
}

export const overlay = new Overlay();
