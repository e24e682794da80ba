// Drives the system's Chromium. CHROMIUM names another executable.
import { existsSync, readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { delimiter, join } from 'node:path';
import type { AxeResults } from 'axe-core';
import { chromium, type Browser, type Locator, type Page } from 'playwright-core';
import { eventually, TIMEOUT } from './cluster.ts';

export function launch(): Promise<Browser> {
  const directories = (process.env.PATH ?? '').split(delimiter);
  const candidates = ['chromium', 'chromium-browser'].flatMap((name) => directories.map((path) => join(path, name)));
  const executablePath = process.env.CHROMIUM ?? candidates.find((path) => existsSync(path));
  if (!executablePath) throw new Error('Chromium is not on PATH; install it, or set CHROMIUM');
  return chromium.launch({ executablePath, args: ['--disable-gpu', '--disable-quic'], timeout: TIMEOUT });
}

/** A page with cookies and storage of its own. Script errors and policy violations are added to `problems`. */
export async function openPage(browser: Browser, problems: string[], timezoneId?: string): Promise<Page> {
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 }, reducedMotion: 'reduce', timezoneId });
  page.setDefaultTimeout(TIMEOUT);
  page.on('pageerror', (error) => problems.push(`${page.url()}: ${error.stack}`));
  page.on('dialog', (dialog) => {
    problems.push(`a script opened a dialog: ${dialog.message()}`);
    void dialog.dismiss();
  });
  page.on('console', (message) => {
    // The browser also logs failed requests: those that the page handles, and the icon while the server is down.
    const isHandled =
      /^Failed to load resource/.test(message.text()) &&
      (/\/ui\/(auth|api|rows)\//.test(message.location().url) || /status of 502/.test(message.text()));
    if (message.type() === 'error' && !isHandled) problems.push(`${message.location().url}: ${message.text()}`);
  });
  return page;
}

/** Waits until the current view has its data. */
export async function settled(page: Page): Promise<void> {
  await page.locator('main[aria-busy=false]').waitFor();
}

/** Presses Tab until `target` has the focus. */
export async function tabTo(page: Page, target: Locator): Promise<void> {
  await target.waitFor();
  await eventually(`the focus to reach ${target}`, async () => {
    // Resolving a role takes far longer than a key press, so it is not repeated for each.
    const handle = await target.elementHandle();
    for (let presses = 0; presses < 50; presses++) {
      if (await handle?.evaluate((element) => element === document.activeElement)) return true;
      await page.keyboard.press('Tab');
    }
    return false;
  });
}

/** Follows a link or presses a button without the mouse. */
export async function activate(page: Page, target: Locator): Promise<void> {
  await tabTo(page, target);
  await page.keyboard.press('Enter');
}

export async function signIn(page: Page, url: string, token: string): Promise<void> {
  await page.goto(url);
  await tabTo(page, page.getByLabel('Token'));
  await page.keyboard.insertText(token);
  await page.keyboard.press('Enter');
  await settled(page);
}

/** What axe-core finds in the current view, in both themes. */
export async function violations(page: Page): Promise<string[]> {
  if (!(await page.evaluate('"axe" in window'))) {
    // The content security policy would block a script tag.
    await page.evaluate(readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8'));
  }
  const found = [];
  for (const colorScheme of ['dark', 'light'] as const) {
    await page.emulateMedia({ colorScheme });
    // A theme changes only colours, so the other rules run once.
    const runOnly = colorScheme === 'dark' ? ['color-contrast', 'link-in-text-block'] : undefined;
    const options = JSON.stringify({ runOnly, resultTypes: ['violations'], preload: false });
    const results = await page.evaluate<AxeResults>(`axe.run(${options})`);
    for (const { id, nodes } of results.violations) {
      found.push(`${page.url()} (${colorScheme}) ${id}: ${nodes[0]?.html} ${nodes[0]?.failureSummary}`);
    }
  }
  return found;
}
