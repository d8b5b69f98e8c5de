package subject

import "slices"

// literals maps the literal tokens of one level to their nodes. Most levels have few tokens. For
// those a list is as fast as a map and takes a tenth of the memory. That matters with thousands of
// accounts, each of which has its own index.
type literals[V comparable] struct {
	few  []literal[V]
	many map[string]*node[V] // replaces the slice in the field few once there are more than fewLiterals tokens
}

type literal[V comparable] struct {
	token string
	node  *node[V]
}

const fewLiterals = 8

// get returns the node of a token; nil if there is none.
func (l *literals[V]) get(token string) *node[V] {
	if l.many != nil {
		return l.many[token]
	}
	for i := range l.few {
		if l.few[i].token == token {
			return l.few[i].node
		}
	}
	return nil
}

// put adds the node of a new token.
func (l *literals[V]) put(token string, n *node[V]) {
	switch {
	case l.many != nil:
		l.many[token] = n
	case len(l.few) < fewLiterals:
		l.few = append(l.few, literal[V]{token, n})
	default:
		l.many = make(map[string]*node[V], 2*fewLiterals)
		for _, c := range l.few {
			l.many[c.token] = c.node
		}
		l.many[token], l.few = n, nil
	}
}

// drop removes the node of a token.
func (l *literals[V]) drop(token string) {
	if l.many != nil {
		delete(l.many, token)
		if len(l.many) == 0 {
			l.many = nil
		}
		return
	}
	l.few = slices.DeleteFunc(l.few, func(c literal[V]) bool { return c.token == token })
}

func (l *literals[V]) len() int { return len(l.few) + len(l.many) }

// each calls fn for every node.
func (l *literals[V]) each(fn func(*node[V])) {
	for _, c := range l.few {
		fn(c.node)
	}
	for _, n := range l.many {
		fn(n)
	}
}
