package main

import (
	"math/rand/v2"
	"slices"
	"strings"
)

// themes lists the topics from which random sequences of steps (histories) are generated. Each
// topic is a few feature names, called traits, joined by "+".
var themes = []string{
	// Publishing and storage.
	"publish", "publish+edit", "publish+restart", "publish+edit+restart", "publish+get", "publish+values", "publish+twice",
	"batch", "batch+restart", "batch+mixed", "batch+edit", "transform+edit", "transform+get+restart", "republish+edit", "publish+interest",
	"publish+interest+restart", "lifetime", "lifetime+edit+restart",
	// Consuming.
	"consume", "consume+restart", "consume+filter", "consume+push", "consume+push+restart", "consume+push+filter", "consume+pause+reset",
	"consume+interest", "consume+interest+push+filter", "consume+interest+restart", "consume+work", "consume+work+restart+push", "consume+priority", "consume+limits",
	// Mirrors and sources.
	"copy+mirror", "copy+source", "copy+mirror+restart", "copy+source+restart", "copy+source+work", "copy+mirror+work+restart", "flow-values",
	// Key-value buckets, and configurations and API requests that may be invalid.
	"key", "key+restart", "stream-values", "consumer-values", "requests",
}

var subjects = []string{"s.a.1", "s.a.2", "s.b.1", "s.b.2", "s.c"}

// author generates a history: a random sequence of steps to run on both servers.
type author struct {
	*rand.Rand
	traits    []string
	steps     []step
	stream    object            // configuration of the test stream S
	copy      object            // configuration of the stream C, which mirrors or sources S; nil until it exists
	consumers map[string]object // the consumers that should exist, by name
	published int
	extra     int // number of steps that do not count towards the sequence's length, because the publishes of one call of feed count as a single step
	batches   int
	open      map[int]int // the last message number used in each atomic batch that is not committed yet
}

// draw generates n random steps that exercise the features in theme. The seed determines the steps,
// and also the theme if theme is empty.
func draw(seed uint64, theme string, n int) (string, []step) {
	a := &author{Rand: rand.New(rand.NewPCG(seed, 0)), consumers: map[string]object{}, open: map[int]int{}}
	decided := themes[a.IntN(len(themes))]
	if theme == "" {
		theme = decided
	}
	a.traits = strings.Split(theme, "+")
	switch a.traits[0] {
	case "key":
		a.bucket()
	case "stream-values":
		a.stream = object{}
	default:
		a.create()
	}
	for tries := 0; len(a.steps)-a.extra < n && tries < 100*n; tries++ {
		a.move()
	}
	return theme, inJSON(a.steps)
}

// about reports whether the theme of the generated steps includes one of the given features.
func (a *author) about(traits ...string) bool {
	return slices.ContainsFunc(traits, func(t string) bool { return slices.Contains(a.traits, t) })
}

// chance returns true with the given probability in percent.
func (a *author) chance(percent int) bool { return a.IntN(100) < percent }

func one[T any](a *author, of ...T) T { return of[a.IntN(len(of))] }

// maybe sets o[key] to one of the values, with the given probability in percent.
func (a *author) maybe(o object, percent int, key string, values ...any) {
	if a.chance(percent) {
		o[key] = one(a, values...)
	}
}

func (a *author) add(verb string, args object) { a.steps = append(a.steps, step{verb, args}) }

// move is a kind of step that the generator may add next. The generator chooses among the moves at
// random, by their weights.
type move struct {
	weight int
	about  []string // the move applies only if the theme has one of these features; empty: always
	do     func(*author)
}

var moves = []move{
	{35, []string{"publish", "transform", "republish", "lifetime"}, (*author).publish},
	{30, []string{"batch"}, (*author).batch},
	{10, []string{"batch"}, (*author).publish},
	{5, []string{"publish", "transform", "republish", "lifetime", "batch"}, (*author).purge},
	{6, []string{"publish", "transform", "republish", "lifetime", "batch"}, (*author).delete},
	{8, []string{"edit"}, (*author).edit},
	{5, []string{"restart"}, (*author).restart},
	{30, []string{"get"}, (*author).get},
	{8, []string{"lifetime"}, (*author).wait},

	{20, []string{"consume"}, (*author).feed},
	{20, []string{"consume"}, (*author).consumer},
	{25, []string{"consume"}, (*author).fetch},
	{30, []string{"consume"}, (*author).acknowledge},
	{5, []string{"consume"}, (*author).editConsumer},
	{3, []string{"consume"}, (*author).thin},
	{2, []string{"consume"}, (*author).removeConsumer},
	{4, []string{"pause"}, (*author).pause},
	{4, []string{"reset"}, (*author).reset},
	{4, []string{"priority"}, (*author).unpin},
	{6, []string{"limits"}, (*author).limit},

	{40, []string{"copy"}, (*author).publish},
	{15, []string{"copy"}, (*author).createCopy},
	{4, []string{"copy"}, (*author).purge},
	{4, []string{"copy"}, (*author).delete},
	{4, []string{"copy"}, (*author).thinCopy},
	{30, []string{"flow-values"}, (*author).flowConsumer},
	{10, []string{"flow-values"}, (*author).removeConsumer},

	{50, []string{"key"}, (*author).key},
	{30, []string{"stream-values"}, (*author).streamValues},
	{30, []string{"consumer-values"}, (*author).consumerValues},
	{30, []string{"requests"}, (*author).request},
}

func (a *author) move() {
	all := 0
	for _, m := range moves {
		if a.about(m.about...) {
			all += m.weight
		}
	}
	x := a.IntN(all)
	for _, m := range moves {
		if a.about(m.about...) {
			if x -= m.weight; x < 0 {
				m.do(a)
				return
			}
		}
	}
}

func (a *author) restart() { a.add("restart", object{"kill": a.chance(60)}) }

// wait adds a pause in which short-lived messages and consumers expire.
func (a *author) wait() { a.add("wait", object{"for": one(a, "1250ms", "2300ms")}) }
