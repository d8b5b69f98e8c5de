// Updates of the page in place. A node that stays keeps the user's selection and focus.

// Two nodes with one key stand for the same thing, whatever they say now.
const keyOf = node => node.nodeName + (node.dataset?.key ?? '');

function update(node, next) {
  if (node.isEqualNode(next)) return;
  if (node instanceof Text) {
    node.data = next.data;
    return;
  }
  for (const name of node.getAttributeNames()) if (!next.hasAttribute(name)) node.removeAttribute(name);
  for (const { name, value } of next.attributes) if (node.getAttribute(name) !== value) node.setAttribute(name, value);
  renew(node, ...next.childNodes);
}

// renew gives a node these children, and changes as little as it can. A child may be a string.
export function renew(node, ...children) {
  const wanted = children.map(child => typeof child === 'string' ? new Text(child) : child).filter(child => child.data !== '');
  const old = [...node.childNodes], keys = old.map(keyOf);
  let at = 0;
  for (const child of wanted) {
    const match = child instanceof Text && keys[at] !== keyOf(child) ? -1 : keys.indexOf(keyOf(child), at);
    if (match < 0) {
      node.insertBefore(child, old[at] ?? null);
      continue;
    }
    while (at < match) old[at++].remove();
    update(old[at++], child);
  }
  while (at < old.length) old[at++].remove();
}

const inUse = node => node.contains(document.activeElement) || !getSelection().isCollapsed && getSelection().containsNode(node, true);

// arrange gives a node these children in this order. It moves the others around one that is in use.
export function arrange(node, children) {
  const wanted = new Set(children);
  for (const child of [...node.children]) if (!wanted.has(child)) child.remove();
  let at = node.firstChild;
  for (const child of children) {
    const overtaken = at?.nextSibling === child && !inUse(at);  // one step back spares moving all the rest
    if (child !== at && !overtaken && !(child.isConnected && inUse(child))) {
      node.insertBefore(child, at);
      continue;
    }
    while (at !== child) {
      at = at.nextSibling;
      at.previousSibling.remove();
    }
    at = child.nextSibling;
  }
}
