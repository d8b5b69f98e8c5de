//go:build linux

package main

import (
	"context"
	_ "embed"
	"path/filepath"

	"petiole/test/machines/steps"
)

//go:embed images.sh
var imagesScript string

// buildImages writes the images that both sources' charts ask for to dir/images.
func buildImages(dir string) step {
	packages := filepath.Join(dir, "packages")
	build := func(s source) step {
		return func(ctx context.Context) error {
			sh := newShell(dir).with("SOURCE", string(s))
			version, err := sh.output(ctx, `awk -F '"' '/^appVersion/ {printf $2}' $SOURCE/packaging/helm/Chart.yaml`)
			if err != nil {
				return err
			}
			return scenario.Do(ctx, scenario.Pack(s.in(dir), version, packages), sh.with("VERSION", version).run(imagesScript))
		}
	}
	pause := scenario.Go(current.in(dir), "build", "-o", packages+"/", "./test/machines/kubernetes/testdata/pause")
	return scenario.All(pause, build(current), build(former))
}
