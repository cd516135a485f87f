// scripts/lint copies this file beside the packages that it imports.
import js from "@eslint/js";
import typescript from "typescript-eslint";

export default [js.configs.recommended, ...typescript.configs.recommended];
