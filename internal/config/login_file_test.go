package config

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestPasswordFromFile(t *testing.T) {
	for _, c := range []struct{ file, password, problem string }{
		{file: `007 "a" 'b' #$c\,`, password: `007 "a" 'b' #$c\,`},
		{file: "hush\n", password: "hush"},
		{file: "\ufeffhush\r\n", password: "hush"},
		{file: "\xff\xfeh\x00\xac\x20\r\x00\n\x00", password: "h€"},
		{file: "h\x00u\x00", problem: "like UTF-16 without a byte-order mark"},
		{file: "", problem: "is empty"},
		{file: " \n", problem: "is empty"},
		{file: "hush\nhush\n", problem: "is not one line"},
		{file: "hush\xff", problem: "is not one line"},
	} {
		dir := t.TempDir()
		file, conf := filepath.Join(dir, "password"), filepath.Join(dir, "edge.conf")
		text := fmt.Appendf(nil, "authorization { user: app, password: { file: %q } }\n", file)
		if err := errors.Join(os.WriteFile(file, []byte(c.file), 0o600), os.WriteFile(conf, text, 0o600)); err != nil {
			t.Fatal(err)
		}
		cfg, err := Load(conf, Edge)
		switch {
		case c.problem != "":
			if err == nil || !strings.Contains(err.Error(), c.problem) || strings.Contains(err.Error(), "hush") || strings.Contains(err.Error(), "without password") {
				t.Errorf("%q: got %v, want %q without the password", c.file, err, c.problem)
			}
		case err != nil:
			t.Errorf("%q: %v", c.file, err)
		case cfg.Auth.Password != c.password:
			t.Errorf("%q: the password is %q", c.file, cfg.Auth.Password)
		}
	}
}
