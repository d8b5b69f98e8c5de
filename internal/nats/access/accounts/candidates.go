package accounts

import "strings"

// This file narrows down which imports can be part of a cycle.
//
// Following the messages of every import is slow when thousands of accounts import from one that
// imports from thousands. So a coarse check runs first, in linear time. It ignores how each import
// narrows the subjects that reach it. An import that is in no cycle of this coarse graph is in no
// real cycle either.

// vertex is a node of the coarse import graph. It stands for the messages that match one subject
// pattern, as they enter or leave one account through imports.
type vertex struct {
	account string
	service bool
	leaving bool
	pattern string
}

// network is the coarse import graph, which rules out most cycles cheaply. It lists the successors
// of each vertex.
type network struct {
	vertices map[vertex]int
	next     [][]int
}

func (n *network) at(s vertex) (number int, isNew bool) {
	number, ok := n.vertices[s]
	if !ok {
		number = len(n.next)
		n.vertices[s] = number
		n.next = append(n.next, nil)
	}
	return number, !ok
}

// networkOf builds the coarse import graph from edges, each of which is one import. It also returns
// the start and end vertex of each edge.
func networkOf(edges []*edge) (n *network, ends [][2]int) {
	n = &network{vertices: make(map[vertex]int)}
	ends = make([][2]int, len(edges))
	type space struct {
		account string
		service bool
	}
	leaving := make(map[space]*patterns)
	for i, e := range edges {
		from, isNew := n.at(vertex{e.From, e.service, true, e.Source})
		if isNew {
			at := space{e.From, e.service}
			if leaving[at] == nil {
				leaving[at] = &patterns{}
			}
			leaving[at].add(e.Source, from)
		}
		ends[i][0] = from
	}
	for i, e := range edges {
		s := vertex{e.Into, e.service, false, string(e.AppendTo(nil, e.Source))}
		into, isNew := n.at(s)
		if from := leaving[space{e.Into, e.service}]; isNew && from != nil {
			n.next[into] = from.overlapping(s.pattern)
		}
		n.next[ends[i][0]] = append(n.next[ends[i][0]], into)
		ends[i][1] = into
	}
	return n, ends
}

// cycleCandidates returns the imports that may be part of a cycle: those that lie on a cycle of the
// coarse import graph, or between two such cycles. Only these need the exact check.
func cycleCandidates(edges []*edge) (list []*edge) {
	n, ends := networkOf(edges)
	gone := make([]bool, len(n.next))
	peel(n.next, gone)
	back := make([][]int, len(n.next))
	for i, next := range n.next {
		for _, j := range next {
			back[j] = append(back[j], i)
		}
	}
	peel(back, gone)
	for i, e := range edges {
		if !gone[ends[i][0]] && !gone[ends[i][1]] {
			list = append(list, e)
		}
	}
	return list
}

// peel sets gone[i] for each vertex i that has no incoming edge, and repeats that on the remaining
// graph until no such vertex is left. A vertex on a cycle is never marked.
func peel(next [][]int, gone []bool) {
	ways := make([]int, len(next))
	for i := range next {
		if !gone[i] {
			for _, j := range next[i] {
				ways[j]++
			}
		}
	}
	var todo []int
	for i, n := range ways {
		if n == 0 && !gone[i] {
			todo = append(todo, i)
		}
	}
	for len(todo) > 0 {
		i := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		gone[i] = true
		for _, j := range next[i] {
			ways[j]--
			if ways[j] == 0 && !gone[j] {
				todo = append(todo, j)
			}
		}
	}
}

// patterns is a trie of subjects, which may have wildcards. Each subject has a number.
type patterns struct {
	next   map[string]*patterns
	ends   bool
	number int
}

func (p *patterns) add(pattern string, number int) {
	for tok := range strings.SplitSeq(pattern, ".") {
		if p.next == nil {
			p.next = make(map[string]*patterns)
		}
		if p.next[tok] == nil {
			p.next[tok] = &patterns{}
		}
		p = p.next[tok]
	}
	p.ends, p.number = true, number
}

// overlapping returns the numbers of the patterns that overlap pattern.
func (p *patterns) overlapping(pattern string) (numbers []int) {
	type branch struct {
		p    *patterns
		rest string
	}
	todo := []branch{{p, pattern}}
	for len(todo) > 0 {
		at := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		tok, rest, more := strings.Cut(at.rest, ".")
		all := tok == ">"
		try := func(name string) {
			p := at.p.next[name]
			if p == nil {
				return
			}
			if p.ends && (!more || name == ">") {
				numbers = append(numbers, p.number)
			}
			if all {
				todo = append(todo, branch{p, ">"})
			} else if more {
				todo = append(todo, branch{p, rest})
			}
		}
		if all || tok == "*" {
			for name := range at.p.next {
				try(name)
			}
		} else {
			for _, name := range [...]string{tok, "*", ">"} {
				try(name)
			}
		}
	}
	return numbers
}
