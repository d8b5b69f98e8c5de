// Mapper maps subjects with nats-server's code, for test/interop/transforms. It reads a list of
// questions from standard input, and writes the list of their answers. Both are gobs, because a mapped
// subject may be invalid UTF-8.
package main

import (
	"encoding/gob"
	"fmt"
	"os"

	"github.com/nats-io/nats-server/v2/server"
)

type question struct{ Source, Destination, Subject string }

type answer struct {
	To      string
	Matches bool
	Refusal string // why the mapping is invalid
	Panics  bool
}

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "mapper:", err)
		os.Exit(1)
	}
}

func run() error {
	var questions []question
	if err := gob.NewDecoder(os.Stdin).Decode(&questions); err != nil {
		return err
	}
	answers := make([]answer, len(questions))
	for i, q := range questions {
		answers[i] = ask(q)
	}
	return gob.NewEncoder(os.Stdout).Encode(answers)
}

func ask(q question) (a answer) {
	defer func() { a.Panics = recover() != nil }()
	if err := server.ValidateMapping(q.Source, q.Destination); err != nil {
		return answer{Refusal: err.Error()}
	}
	mapping, err := server.NewSubjectTransform(q.Source, q.Destination)
	if err != nil {
		return answer{Refusal: err.Error()}
	}
	to, err := mapping.Match(q.Subject)
	return answer{To: to, Matches: err == nil}
}
