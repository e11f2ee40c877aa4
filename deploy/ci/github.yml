# GitHub Actions: deploys the branch main. It needs the variables WHARF_CLUSTER and WHARF_RELEASE, and no secret.
name: deploy
on:
  push:
    branches: [main]

permissions:
  contents: read
  # wharf logs in with the job's ID token.
  id-token: write

# One job runs at a time.
concurrency: deploy

jobs:
  deploy:
    runs-on: ubuntu-latest
    env:
      WHARF_CLUSTER: ${{ vars.WHARF_CLUSTER }}
      WHARF_NAMESPACE: shop
    steps:
      - uses: actions/checkout@v4
      # Remove this step if the runner has the wharf program.
      - name: Install wharf
        env:
          WHARF_RELEASE: ${{ vars.WHARF_RELEASE }}
        run: |
          curl --fail --silent --show-error --location --output "$RUNNER_TEMP/install" "$WHARF_RELEASE/install"
          sh "$RUNNER_TEMP/install" "$WHARF_RELEASE" "$RUNNER_TEMP"
          echo "$RUNNER_TEMP" >>"$GITHUB_PATH"
      - name: Deploy
        run: |
          # Jobs can start in any order, and an older commit must not replace a newer one.
          git fetch --quiet origin "refs/heads/$GITHUB_REF_NAME"
          git merge-base --is-ancestor "$GITHUB_SHA" FETCH_HEAD || { echo "not deployed: the branch was rewritten"; exit 1; }
          deployed=$(wharf get revisions --output json)
          for newer in $(git rev-list --ancestry-path "$GITHUB_SHA..FETCH_HEAD"); do
            case $deployed in *"$newer"*) echo "not deployed: the newer commit $newer came first"; exit 1 ;; esac
          done
          docker build --tag "web:$GITHUB_SHA" .
          wharf image prune --only "$WHARF_NAMESPACE" --older-than 1h
          wharf image push "web:$GITHUB_SHA"
          wharf apply --wait --file service.yaml --set "VERSION=$GITHUB_SHA"
