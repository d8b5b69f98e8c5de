package main

import (
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"petiole/internal/testkit/apptest"
)

func TestMain(m *testing.M) {
	// The test binary acts as the program when a script runs it as edge.
	testscript.Main(m, map[string]func(){"edge": main, "petiole-edge": main})
}

func TestScripts(t *testing.T) { apptest.Run(t, "testdata/script") }
