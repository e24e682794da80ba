// The search box, the menu, and the buttons on headings and code. These are classic scripts, because file:// allows no modules.
/* global Search */
'use strict';

const BASE = document.documentElement.dataset.base;
const form = required('[role=search]', HTMLFormElement);
const input = required('[role=search] input', HTMLInputElement);
const results = required('[role=search] .results', HTMLElement);
const summary = required('[role=search] [role=status]', HTMLElement);
const list = required('[role=search] ol', HTMLOListElement);
/** @type {Promise<Search | undefined> | undefined} */
let loadedSearch;

/**
 * An element of main.html.
 * @template {Element} T
 * @param {string} selector
 * @param {new () => T} type
 * @returns {T}
 */
function required(selector, type) {
  const found = document.querySelector(selector);
  if (!(found instanceof type)) throw new Error(`the page has no ${selector}`);
  return found;
}

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Partial<HTMLElementTagNameMap[Tag]>} properties
 * @param {(Node | string)[]} children
 */
function element(tag, properties, ...children) {
  const created = Object.assign(document.createElement(tag), properties);
  created.append(...children);
  return created;
}

/** @param {string} name */
function loadScript(name) {
  return new Promise((onload, onerror) => {
    document.head.append(element('script', { src: `${BASE}assets/${name}`, onload, onerror }));
  });
}

/** Readers who do not search never load the index. */
function loadSearch() {
  loadedSearch ??= Promise.all(['lunr.js', 'search.js', 'search-index.js'].map(loadScript)).then(
    () => new Search(window.searchIndex),
    () => {
      loadedSearch = undefined;
      return undefined;
    },
  );
  return loadedSearch;
}

/** @param {SearchResult} result */
function resultItem(result) {
  const excerpt = result.excerpt.map((part) => (part.isMatch ? element('mark', {}, part.text) : part.text));
  const link = element(
    'a',
    { href: BASE + result.url },
    element('small', {}, result.group),
    element('b', {}, result.title),
    element('span', {}, ...excerpt),
  );
  return element('li', {}, link);
}

async function showResults() {
  results.hidden = !input.value.trim();
  if (!list.children.length) summary.textContent = 'Searching…';
  const search = await loadSearch();
  if (!search) {
    summary.textContent = 'The search index could not be loaded.';
    return;
  }
  const query = input.value.trim();
  const found = search.find(query);
  summary.textContent = `${found.length ? 'Best pages for' : 'No page matches'} “${query}”`;
  list.replaceChildren(...found.map(resultItem));
  results.scrollTop = 0;
}

input.addEventListener('focus', showResults);
input.addEventListener('input', showResults);
form.addEventListener('submit', async (event) => {
  event.preventDefault();
  await showResults();
  list.querySelector('a')?.click();
});
form.addEventListener('keydown', (event) => {
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (step) {
    event.preventDefault();
    const stops = [input, ...list.querySelectorAll('a')];
    stops[stops.findIndex((stop) => stop === document.activeElement) + step]?.focus();
  } else if (event.key === 'Escape') {
    results.hidden = true;
    if (document.activeElement instanceof HTMLElement) document.activeElement.blur();
  }
});
document.addEventListener('click', (event) => {
  if (!(event.target instanceof Node)) return;
  if (!form.contains(event.target) || list.contains(event.target)) results.hidden = true;
});
document.addEventListener('keydown', (event) => {
  if (event.key === '/' && event.target !== input && !event.ctrlKey && !event.metaKey) {
    event.preventDefault();
    input.focus();
    input.select();
  }
});

const menu = required('.menu', HTMLButtonElement);
menu.addEventListener('click', () => {
  menu.setAttribute('aria-expanded', String(document.body.classList.toggle('menu-open')));
});

const pages = required('.pages', HTMLElement);
const current = pages.querySelector('[aria-current]');
if (current instanceof HTMLElement) pages.scrollTop = current.offsetTop - pages.clientHeight / 2;

for (const heading of document.querySelectorAll('main :is(h2, h3, h4)')) {
  heading.append(
    element('a', { className: 'permalink', href: `#${heading.id}`, ariaLabel: 'Link to this section' }, '#'),
  );
}

// Keyboard users can scroll only what has the focus.
for (const block of document.querySelectorAll('pre, table')) {
  if (block.scrollWidth > block.clientWidth) block.setAttribute('tabindex', '0');
}

// Output and transcripts get no button, because they cannot be pasted into a shell.
for (const code of document.querySelectorAll('pre code:not(.language-text, .language-console)')) {
  if (!navigator.clipboard) break;
  const block = code.closest('pre');
  if (!block) continue;
  const button = element('button', {}, 'Copy');
  button.addEventListener('click', async () => {
    await navigator.clipboard.writeText(code.textContent);
    button.textContent = 'Copied';
    setTimeout(() => (button.textContent = 'Copy'), 1500);
  });
  const wrapper = element('div', { className: 'copyable' });
  block.replaceWith(wrapper);
  wrapper.append(block, button);
}
