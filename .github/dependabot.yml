# Proposes new commits for the pinned actions. It does not read the images of the jobs, nor their versions of Rust and Node.js.
version: 2
updates:
  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
    # A compromised release is usually withdrawn within days.
    cooldown:
      default-days: 7
    groups:
      actions:
        patterns: ["*"]
    commit-message:
      prefix: ci
