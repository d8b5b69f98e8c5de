package main

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/rogpeppe/go-internal/testscript"

	"petiole/internal/testkit/apptest"
	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/pgtest"
	"petiole/internal/testkit/unpack"
)

// Each script has a database whose URL is $DATABASE. In the full form it is behind PgBouncer.
// The scripts have these further commands:
//
//	sql SCRIPT            run SQL as the superuser
//	dump, undump          back up the database, and restore it
//	sell URL ID DATA      publish an acknowledged sale with a Nats-Msg-Id
//	stores TEXT DIR       demand that a file below DIR has the text
func TestErase(t *testing.T) {
	t.Parallel()
	server := pgtest.ForTest(t)
	if effort.Full() {
		if err := server.StartPooler(); err != nil {
			t.Fatal(err)
		}
	}
	params := apptest.Params("testdata/erase")
	params.Setup = func(env *testscript.Env) error {
		name := strings.TrimPrefix(filepath.Base(env.WorkDir), "script-")
		env.Setenv("HOME", env.WorkDir)
		env.Setenv("DATABASE", server.URL(name))
		return server.CreateDatabase(name)
	}
	params.Cmds["sql"] = func(ts *testscript.TestScript, _ bool, args []string) {
		out, err := server.SQL(ts.Name(), args[0])
		ts.Check(err)
		fmt.Fprintln(ts.Stdout(), out)
	}
	params.Cmds["dump"] = func(ts *testscript.TestScript, _ bool, _ []string) {
		out, err := server.Run("", "pg_dump", "--clean", ts.Name())
		ts.Check(err)
		ts.Setenv("DUMP", out)
	}
	params.Cmds["undump"] = func(ts *testscript.TestScript, _ bool, _ []string) {
		_, err := server.SQL(ts.Name(), "BEGIN;\n"+ts.Getenv("DUMP")+"\nCOMMIT")
		ts.Check(err)
	}
	params.Cmds["sell"], params.Cmds["stores"] = cmdSell, cmdStores
	apptest.RunWith(t, params)
}

func cmdSell(ts *testscript.TestScript, _ bool, args []string) {
	nc, err := nats.Connect(args[0], nats.Timeout(time.Minute))
	ts.Check(err)
	defer nc.Close()
	js, err := nc.JetStream()
	ts.Check(err)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	ts.Check(insist(ctx, func(ctx context.Context) error {
		_, err := js.Publish("pos.sale", []byte(args[2]), nats.MsgId(args[1]), nats.Context(ctx))
		return err
	}))
}

func cmdStores(ts *testscript.TestScript, neg bool, args []string) {
	var found []string
	ts.Check(filepath.WalkDir(ts.MkAbs(args[1]), func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		content, _ := os.ReadFile(path) // the program may just have removed it
		if unpack.Contains(content, []byte(args[0])) {
			found = append(found, path)
		}
		return nil
	}))
	if neg != (len(found) == 0) {
		ts.Fatalf("these files have %s: %q", args[0], found)
	}
}
