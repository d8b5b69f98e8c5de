package subject

// Overlaps reports whether some literal subject matches both pattern and a subject in the index.
func (x *Index[V]) Overlaps(pattern string) bool {
	x.mu.RLock()
	defer x.mu.RUnlock()
	for stack := []branch[V]{{&x.root, pattern}}; len(stack) > 0; {
		b := stack[len(stack)-1]
		stack = stack[:len(stack)-1]
		tok, rest, more := next(b.rest)
		found := b.l.tail != nil || tok == ">" && !b.l.empty()
		visit := func(n *node[V]) {
			switch {
			case n == nil:
			case !more:
				found = found || n.hasSubs()
			case n.next != nil:
				stack = append(stack, branch[V]{n.next, rest})
			}
		}
		visit(b.l.star)
		if tok == "*" {
			b.l.lit.each(visit)
		} else {
			visit(b.l.lit.get(tok))
		}
		if found {
			return true
		}
	}
	return false
}

// Overlapping calls fn once, with the subscriptions whose subjects overlap pattern. The index does
// not change during the call, and fn must not change it.
func (x *Index[V]) Overlapping(pattern string, fn func([]V)) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	var found []V
	collect := func(n *node[V]) {
		found = append(found, n.plain...)
		for i := range n.queues {
			found = append(found, n.queues[i].Members...)
		}
	}
	for stack := []branch[V]{{&x.root, pattern}}; len(stack) > 0; {
		b := stack[len(stack)-1]
		stack = stack[:len(stack)-1]
		tok, rest, more := next(b.rest)
		if tok == ">" {
			rest = tok
		}
		visit := func(n *node[V]) {
			if n == nil {
				return
			}
			if !more {
				collect(n)
			}
			if n.next != nil && (more || tok == ">") {
				stack = append(stack, branch[V]{n.next, rest})
			}
		}
		if b.l.tail != nil {
			collect(b.l.tail)
		}
		visit(b.l.star)
		if tok == "*" || tok == ">" {
			b.l.lit.each(visit)
		} else {
			visit(b.l.lit.get(tok))
		}
	}
	fn(found)
}
