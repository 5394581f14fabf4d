# Builds the command's archives. In this folder: goreleaser release --snapshot --clean
version: 2
project_name: redislock

before:
  hooks:
    - go run -ldflags=-X=main.releasedAs=v{{ .Version }} . man manual/man1
    - sh -c 'for shell in bash zsh fish; do go run . completion $shell >manual/redislock.$shell || exit; done'
    - cp ../../LICENSE manual/ # an archive cannot take files from above this folder
    - sh -c './notices.sh >manual/THIRD_PARTY_NOTICES'

git:
  ignore_tags: ['*/*'] # those of the other modules

builds:
  - env: [CGO_ENABLED=0]
    goos: [linux, darwin]
    goarch: [amd64, arm64]
    flags: [-trimpath]
    ldflags: ['-s -w -X main.releasedAs=v{{ .Version }}']
    mod_timestamp: '{{ .CommitTimestamp }}'

archives:
  - name_template: '{{ .ProjectName }}_{{ .Os }}_{{ .Arch }}'
    files:
      - README.md
      - {src: manual/LICENSE, strip_parent: true}
      - {src: manual/THIRD_PARTY_NOTICES, strip_parent: true}
      - {src: manual/man1/*, dst: man1}
      - {src: manual/redislock.*, dst: completions, strip_parent: true}

checksum:
  name_template: checksums.txt

changelog:
  disable: true # there is CHANGELOG.md

release:
  mode: keep-existing # the notes of the release that started the workflow
  prerelease: auto
