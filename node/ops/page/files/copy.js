// Commands that one click copies. Advice quotes the names and errors of other machines, so backticks prove nothing.
import { foreignQuotes } from './data.js';
import { untagged } from './words.js';

// In this syntax a shell expands nothing, and starts no second program.
const syntax = /^(?:(?:petiole-)?(?:hub|edge)|nats (?:stream|kv|server))(?: (?:[\w.:/-]|\\'|'(?:[\p{L}\p{N} _.,:/=*-]|(?<=\.)>)*')+)+$/u;
// The flags of remedies. None of them names a server or a file, or skips a question.
const flags = /^--(?:account|at-hub|check|day|dupe-window|export|forget|from|help|import|json|kept|logs|publish|read|remove|replicas|retention|show|source|stop|stream|streams|subscribe|upgrades|zone)$/;
// These commands only read, or lack the arguments with which they would change something.
const harmless = [
  /^(?:hub|edge) (?:status|plan|why|join|invite(?: --\w+)?|sources|reconcile|export ls|mqtt sessions)$/,
  /^hub edges(?: (?:history|upgrade|replace|revoke|collect|forget|accept|set(?: --\w+)?|logs .* --kept))?$/,
  /^nats stream info$/,
];

// copyable reports whether text is a command that is safe to paste. One that may change something must be the server's own advice.
export function copyable(text) {
  if (!syntax.test(text) || text.replaceAll("'", '').split(' ').some(word => /^-./.test(word) && !flags.test(word))) return false;
  const command = text.replace(/^petiole-/, '');
  return harmless.some(form => form.test(command)) || !foreignQuotes().some(quote => untagged(quote).includes(command));
}

// withName puts an edge's name into the command that shows its log, if the result can be copied.
export function withName(command, name) {
  if (!name || name.startsWith('-') || !command.endsWith(' logs NAME --kept')) return command;
  const filled = command.replace('NAME', () => /^[\w.-]+$/.test(name) ? name : `'${name.replaceAll("'", "'\\''")}'`);
  return copyable(filled) ? filled : command;
}

// write reports whether the node's text has reached the clipboard. If not, the text stays selected.
async function write(node) {
  try {
    await navigator.clipboard.writeText(node.textContent);
  } catch {  // plain HTTP has no navigator.clipboard
    getSelection().selectAllChildren(node);
    if (!document.execCommand('copy')) return false;
    getSelection().removeAllRanges();
  }
  return true;
}

let fading;
async function copy(node) {
  const note = document.getElementById('copied');
  note.textContent = await write(node) ? 'Copied: ' + node.textContent : 'The browser refuses to copy. The command is selected, so copy it by hand.';
  clearTimeout(fading);
  fading = setTimeout(() => note.replaceChildren(), 3e3);
}

addEventListener('click', ({ target }) => {
  if (target.matches('.copy')) copy(target);
});
addEventListener('keydown', event => {
  if (!event.target.matches('.copy') || !['Enter', ' '].includes(event.key)) return;
  event.preventDefault();
  copy(event.target);
});
