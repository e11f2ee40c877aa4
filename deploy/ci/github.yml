# GitHub Actions. Store the token as the secret WHARF_TOKEN. The runner needs the wharf program in its PATH.
name: deploy
on:
  push:
    branches: [main]

# One job runs at a time.
concurrency: deploy

jobs:
  deploy:
    runs-on: ubuntu-latest
    env:
      WHARF_TOKEN: ${{ secrets.WHARF_TOKEN }}
      # The namespace of the token.
      WHARF_NAMESPACE: shop
    steps:
      - uses: actions/checkout@v4
      - run: |
          # Jobs can start in any order, and an older commit must not replace a newer one.
          newest=$(git ls-remote --exit-code origin "refs/heads/$GITHUB_REF_NAME")
          case $newest in "$GITHUB_SHA"*) ;; *) echo "skipped: the branch has a newer commit"; exit 0 ;; esac
          docker build --tag "web:$GITHUB_SHA" .
          wharf image push "web:$GITHUB_SHA"
          wharf apply --wait --file service.yaml --set "VERSION=$GITHUB_SHA"
