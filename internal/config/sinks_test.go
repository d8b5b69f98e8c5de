package config_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/internal/config"
)

func loadSinks(t *testing.T, p config.Program, list string) (*config.Config, error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "hub.conf")
	if err := os.WriteFile(path, []byte("jetstream: true\nsinks: [ "+list+" ]\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return config.Load(path, p)
}

func TestSinks(t *testing.T) {
	const url = "postgres:///shop?host=/run/postgresql&user=a@b"
	const list = `{ stream: SALES, postgres: "` + url + `" }, { stream: SALES, name: archive, directory: "/srv" }`
	c, err := loadSinks(t, config.Hub, list)
	if err != nil {
		t.Fatal(err)
	}
	want := []config.Sink{
		{Name: "SALES", Stream: "SALES", Postgres: url, Table: "sales", Deduplicate: true, DeduplicateByDefault: true, Remember: true, RememberByDefault: true},
		{Name: "archive", Stream: "SALES", Directory: "/srv", Every: 5 * time.Minute},
	}
	if !slices.Equal(c.Sinks, want) {
		t.Errorf("sinks %+v", c.Sinks)
	}
	if _, err := loadSinks(t, config.Edge, list); err == nil || !strings.Contains(err.Error(), "of the hub program") {
		t.Errorf("at an edge: %v", err)
	}
}

func TestSinksDeduplicate(t *testing.T) {
	for value, want := range map[string][2]bool{"false": {}, "true": {true, false}, "across_edges": {true, true}} {
		c, err := loadSinks(t, config.Hub, `{ stream: S, postgres: "postgres:///shop", deduplicate: `+value+` }`)
		if err != nil {
			t.Fatal(err)
		}
		if s := c.Sinks[0]; [2]bool{s.Deduplicate, s.AcrossEdges} != want {
			t.Errorf("%s: %+v", value, s)
		}
	}
}

func TestMistakesInSinksHidePasswords(t *testing.T) {
	const db = `postgres: "postgres://u:hush@db/shop"`
	for _, x := range [][2]string{
		{`{ ` + db + ` }`, "stream is missing"},
		{`{ stream: S }`, "postgres or directory is missing"},
		{`{ stream: "pos.>", ` + db + ` }`, "cannot be a stream"},
		{`{ stream: S, directory: d, ` + db + ` }`, "exclude each other"},
		{`{ stream: S, every: "1m", ` + db + ` }`, "only to a directory"},
		{`{ stream: S, directory: d, table: t }`, "only to postgres"},
		{`{ stream: S, directory: d, deduplicate: true }`, "deduplicate applies only to postgres"},
		{`{ stream: S, directory: d, remember: true }`, "remember applies only to postgres"},
		{`{ stream: S, deduplicate: [edges], ` + db + ` }`, "true, false or across_edges"},
		{`{ stream: S, directory: d, every: 5m }`, "put it in quotes"},
		{`{ stream: S, directory: "s3://u:hush@bucket" }`, "directory is a URL"},
		{`{ stream: S, account: A, ` + db + ` }`, "there is no account"},
		{`{ stream: S, table: ` + strings.Repeat("t", 64) + `, ` + db + ` }`, "1 to 63 bytes"},
		{`{ stream: S, directory: d }, { stream: T, directory: "d/" }`, "the same directory"},
		{`{ stream: S, directory: d }, { stream: T, directory: "../config/d" }`, "the same directory"},
		{`{ stream: S, ` + db + ` }, { stream: s, ` + db + ` }`, "the same table"},
		{`{ stream: S, ` + db + ` }, { stream: S, directory: d }`, "two sinks are called"},
		{`{ stream: S, postgres: "host=db password=hush" }`, "a URL in quotes"},
		{`{ stream: S, postgres: "postgres://u:1/hush@db/shop" }`, "%2F"},
		{`{ stream: S, postgres: "postgres://u:1?hush@db/shop" }`, "%3F"},
		{`{ stream: S, postgres: postgres://u:a,hush@db:5432 }`, "put it in quotes"},
		{`"postgres://db/shop?password=hush"`, "a block"},
	} {
		_, err := loadSinks(t, config.Hub, x[0])
		if err == nil || !strings.Contains(err.Error(), x[1]) || strings.Contains(err.Error(), "hush") {
			t.Errorf("%s: %v, want %q", x[0], err, x[1])
		}
	}
}
