---
git_repositories: []
git_default_branch: main
