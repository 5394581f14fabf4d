package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/mod/module"
)

// newUser returns the environment of somebody who has no checkout and an empty module cache. With -trimpath, the build
// cache serves whatever directory that is in. The compiler's flags save time, as in the Makefile.
func newUser(t *testing.T, proxy string) []string {
	return []string{
		"GOMODCACHE=" + t.TempDir(), "GOPROXY=" + proxy, "GOSUMDB=off", "GOPRIVATE=", "GONOPROXY=none", "GOWORK=off",
		"GOFLAGS=-modcacherw -trimpath -buildvcs=false '-gcflags=all=-dwarf=false -l' -gcflags=std=-dwarf=false -ldflags=-w",
		"GOTOOLCHAIN=local", "CGO_ENABLED=0", "GIT_ALLOW_PROTOCOL=file",
	}
}

// byGit returns the environment in which the go command fetches the project from a copy whose main is the current commit.
func byGit(t *testing.T, r *repository) []string {
	remote := t.TempDir()
	must(t, remote, nil, "git", "init", "--bare", "-b", "main")
	must(t, remote, nil, "git", "fetch", "--tags", r.dir, "HEAD:refs/heads/main")
	return []string{
		"GONOPROXY=" + path.Dir(rootPath), "GIT_CONFIG_COUNT=1",
		"GIT_CONFIG_KEY_0=url.file://" + remote + ".insteadOf", "GIT_CONFIG_VALUE_0=https://" + rootPath,
	}
}

// zips returns a directory in the layout of a module proxy, with the public modules at the current commit and their pins.
func zips(t *testing.T, r *repository) string {
	dir := t.TempDir()
	add := func(f folder, version, commit string) {
		base := filepath.Join(dir, f.path(), "@v", version)
		if _, err := os.Stat(base + ".info"); err != nil {
			write(t, base+".info", fmt.Sprintf(`{"Version": %q}`, version))
			require.NoError(t, r.writeZip(f, version, commit, base))
		}
	}
	for _, f := range r.public() {
		version, err := r.versionAt(f, "HEAD")
		require.NoError(t, err)
		add(f, version, "HEAD")
		write(t, filepath.Join(dir, f.path(), "@v", "list"), "")
		write(t, filepath.Join(dir, f.path(), "@latest"), fmt.Sprintf(`{"Version": %q}`, version))
		mod, err := readGoMod(filepath.Join(dir, f.path(), "@v", version+".mod"))
		require.NoError(t, err)
		for _, req := range mod.Require {
			if pinned, ok := own(req.Mod.Path); ok {
				commit, err := r.commitOf(pinned, req.Mod.Version)
				require.NoError(t, err, f)
				add(pinned, req.Mod.Version, commit)
			}
		}
	}
	return dir
}

// startProxy starts a module proxy on loopback. It serves the project's modules from a directory, and never asks anybody
// for them. Others come from this machine's module cache, which the go command fills as usual.
func startProxy(t *testing.T, ours string) (url string) {
	cache := filepath.Join(must(t, ".", nil, "go", "env", "GOMODCACHE"), "cache", "download")
	outside := t.TempDir()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if strings.HasPrefix(req.URL.Path, "/"+path.Dir(rootPath)+"/") {
			http.ServeFile(w, req, filepath.Join(ours, req.URL.Path))
			return
		}
		escaped, file, _ := strings.Cut(req.URL.Path[1:], "/@v/")
		kind := path.Ext(file)
		name, errName := module.UnescapePath(escaped)
		version, errVersion := module.UnescapeVersion(strings.TrimSuffix(file, kind))
		if errName != nil || errVersion != nil || module.Check(name, version) != nil { // a query, such as for the latest
			http.NotFound(w, req)
			return
		}
		cached := filepath.Join(cache, req.URL.Path)
		if _, err := os.Stat(cached); err != nil {
			args := []string{"list", "-m"}
			if kind == ".zip" {
				args = []string{"mod", "download"}
			}
			if _, err := output(outside, nil, "go", append(args, name+"@"+version)...); err != nil {
				http.Error(w, err.Error(), http.StatusBadGateway)
				return
			}
		}
		http.ServeFile(w, req, cached)
	}))
	t.Cleanup(server.Close)
	return server.URL
}
